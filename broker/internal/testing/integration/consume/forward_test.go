package consume_test

import (
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
)

// While the cluster holds the data format of 0.3.0, a job that is redelivered stores only the results that are missing
// as long as their stream remembers the ids.
func TestForwardWithinWindow(t *testing.T) {
	t.Parallel()
	var ahead atomic.Int64
	clock := func(c *env.Config) {
		c.Clock = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
		c.MaxFormat = catalog.FloorFormat
	}
	dir := t.TempDir()
	n := StartNode(t, dir, clock, ServeNATS)
	CreateOn(t, n, catalog.StreamSpec{Name: "jobs"})
	CreateOn(t, n, catalog.StreamSpec{Name: "usual"})
	CreateOn(t, n, catalog.StreamSpec{Name: "long", IDWindow: time.Hour})
	j := connectJobs(t, n)
	j.add("", "job", 0)
	j.join()
	result := func(stream, value string) client.Message {
		return client.Message{Subject: stream, Value: []byte(value)}
	}
	d := j.next("job")
	if err := d.Forward(j.ctx, result("long", "never"), result("no subject", "")); !errors.Is(err, client.ErrBadName) {
		t.Fatalf("with a wrong subject: %v", err)
	}
	refused := client.Message{Subject: "long", Delay: time.Hour, TTL: time.Minute}
	if err := d.Forward(j.ctx, result("usual", "first"), result("long", "first"), refused); !errors.Is(err, client.ErrLimit) {
		t.Fatalf("with a result that is refused: %v", err)
	}
	nats := ConnectNATS(t, n, "", nil)
	nats.Expect("PONG")
	nats.Say("HPUB long " + nats.Inbox + " 28 28\r\nNATS/1.0\r\nNats-Msg-Id: a\r\n\r\n\r\n") // its window of two minutes is only its own
	nats.Message()
	for range 130 {
		ahead.Add(int64(time.Second))
		for _, stream := range []string{"usual", "long"} {
			if _, err := j.Publish(j.ctx, result(stream, "")); err != nil {
				t.Fatal(err)
			}
		}
	}
	_, _ = j.Close(), nats.Close()
	StopNode(t, n)

	j = connectJobs(t, StartNode(t, dir, clock))
	j.join()
	if err := errors.Join(j.next("job").Forward(j.ctx, result("usual", "again"), result("long", "again"), result("long", "third")), j.queue.Flush(j.ctx)); err != nil {
		t.Fatal(err)
	}
	for stream, want := range map[string][]string{"usual": {"first", "again"}, "long": {"first", "third"}} {
		all, err := j.Fetch(j.ctx, stream, 0)
		var got []string
		for _, r := range all.Records {
			if len(r.Value) > 0 {
				got = append(got, string(r.Value))
			}
		}
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("stream %s has %q and %v, want %q", stream, got, err, want)
		}
	}
	_ = j.queue.Close()
	j.add("", "next", 0)
	j.join()
	j.next("next")
}
