package harness

import (
	"context"
	"errors"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/proto/wire"
)

// Timeout is the longest that a test waits for one thing that a running node should do. It only ends tests that hang: a
// machine that is busy with something else must not fail them.
const Timeout = 2 * time.Minute

// Context returns a context for all calls of a test. It ends after some times Timeout, or with the test.
func Context(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), 4*Timeout)
	t.Cleanup(cancel)
	return ctx
}

// Connect connects a client, and closes it at the end of the test.
func Connect(t testing.TB, address string, opts ...client.Option) *client.Client {
	t.Helper()
	opts = append([]client.Option{client.WithBackoff(5*time.Millisecond, 100*time.Millisecond),
		client.WithCloseTimeout(0)}, opts...)
	c, err := client.Connect(Context(t), address, opts...)
	if err != nil {
		t.Fatalf("connect: %v", err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// NewStream creates the journal's stream on the node at address. The stream captures NAME and NAME.>.
func (j *Journal) NewStream(t testing.TB, address string) {
	t.Helper()
	c := Connect(t, address, client.WithDialer(j.Dial))
	config := client.StreamConfig{Name: j.Stream, Partitions: int(j.Partitions), Replicas: j.Replicas, MaxBytes: j.MaxBytes}
	if _, err := c.CreateStream(Context(t), config); err != nil {
		t.Fatalf("create stream %s: %v", j.Stream, err)
	}
	_ = c.Close()
}

// reader connects to a node with the wire protocol alone.
func (j *Journal) reader(address string) (*Reader, error) {
	return dialReader(j.Dial, address, readTimeout)
}

// openStream connects to a node and asks for the journal's stream. While the node sends its clients away because a
// write to its disk hangs, openStream tries again.
func (j *Journal) openStream(address string) (*Reader, wire.StreamInfo, error) {
	for until := time.Now().Add(readTimeout); ; {
		r, err := j.reader(address)
		if err != nil {
			return nil, wire.StreamInfo{}, err
		}
		info, err := r.Stream(j.Stream)
		if err == nil {
			return r, info, nil
		}
		err = errors.Join(err, r.Close())
		if !errors.Is(err, &wire.Error{Code: wire.CodeShutdown}) || time.Now().After(until) {
			return nil, info, err
		}
		<-time.After(50 * time.Millisecond)
	}
}
