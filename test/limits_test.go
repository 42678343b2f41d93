//go:build linux && faults

package test

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"strconv"
	"sync"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/testing/harness"
	"github.com/tidewire/tidewire/proto/wire"
)

// TestOutOfFiles opens more than two thousand connections to a node that may have 256 open files, and keeps hundreds of them. The node must
// refuse connections with a typed error, keep running, and accept connections again afterwards. Another client publishes and reads all the time.
func TestOutOfFiles(t *testing.T) {
	if _, err := exec.LookPath("prlimit"); err != nil {
		t.Fatal("needs prlimit: install the package util-linux")
	}
	const files = 256
	s := harness.NewServer(t, harness.Config{Wrapper: []string{"prlimit", "--nofile=" + strconv.Itoa(files) + ":" + strconv.Itoa(files)}})
	j := harness.NewJournal(harness.Seed(t), "neighbour", 2)
	j.NewStream(t, s.Address())
	p := harness.StartProducer(t, j, s.Address(), harness.ProducerConfig{})
	subscriber := harness.StartSubscriber(t, j, s.Address())
	c := harness.Connect(t, s.Address())
	await(t, j, s, 1000)
	before := newBaseline(t, s)

	var mu sync.Mutex
	var held []net.Conn
	refused, dropped := 0, 0
	connect := func(n int) {
		var clients sync.WaitGroup
		for range 16 {
			clients.Go(func() {
				for range n / 16 {
					c, err := net.Dial("tcp", s.Address())
					if err != nil {
						t.Error(err)
						return
					}
					_ = c.SetReadDeadline(time.Now().Add(50 * time.Millisecond)) // a node that accepts the connection sends nothing
					e, err := readError(c)
					mu.Lock()
					switch {
					case errors.Is(err, os.ErrDeadlineExceeded) && len(held) < 2*files:
						held = append(held, c)
						c = nil
					case err != nil:
						dropped++
					case e.Code == wire.CodeOverloaded && e.Retriable():
						refused++
					default:
						t.Errorf("refused with %v", &e)
					}
					mu.Unlock()
					if c != nil {
						_ = c.Close()
					}
				}
			})
		}
		clients.Wait()
	}
	for range 2 { // meanwhile the node closes held connections that send no HELLO in time, so the second round meets free files too
		connect(1200)
		await(t, j, s, 1000)
	}
	if refused == 0 {
		t.Error("no connection was refused: the node did not reach its limit of files")
	}
	if open := openFiles(t, s.Pid()); open > files {
		t.Errorf("%d files are open, limit %d", open, files)
	}

	// The node holds more partitions than it may open files, also after the restart below.
	if _, err := c.CreateStream(harness.Context(t), client.StreamConfig{Name: "many", Partitions: files + 50}); err != nil {
		t.Errorf("creating %d partitions with %d files: %v", files+50, files, err)
	}

	for _, c := range held {
		_ = c.Close()
	}
	ctx := harness.Context(t)
	again, err := client.Connect(ctx, s.Address())
	for errors.Is(err, client.ErrOverloaded) && ctx.Err() == nil { // the node has yet to notice that the connections are closed
		again, err = client.Connect(ctx, s.Address())
	}
	if err != nil {
		t.Fatal(err)
	}
	defer again.Close()
	await(t, j, s, 1000)
	p.Finish(t)
	before.awaitIdle(t)
	s.Stop()
	s.Start()
	j.MustCheck(t, s.Address())
	noFailures(t, j)
	if _, err := subscriber.AwaitAll(s.Address()); err != nil {
		t.Error(err)
	}
	harness.Report(t, "out of files", "with %d files and %d connections held, %d connections were refused and %d dropped; another client published all the time",
		files, len(held), refused, dropped)
}

// TestAcceptFails makes every accept call fail because the system lacks descriptors or memory. Connected clients must not notice.
func TestAcceptFails(t *testing.T) {
	t.Parallel()
	for _, errno := range []string{"EMFILE", "ENFILE", "ENOBUFS"} {
		t.Run(errno, func(t *testing.T) {
			t.Parallel()
			s := harness.NewServer(t, harness.Config{})
			j := harness.NewJournal(harness.Seed(t), "accept", 1)
			j.NewStream(t, s.Address())
			p := harness.StartProducer(t, j, s.Address(), harness.ProducerConfig{})
			await(t, j, s, 100)
			faults := harness.Inject(t, s.Pid(), "accept4", errno)
			for range 20 {
				c, err := net.Dial("tcp", s.Address())
				if err != nil {
					t.Fatal(err)
				}
				defer c.Close()
			}
			await(t, j, s, 1000)
			p.Finish(t)
			s.Kill()
			if faults.Count(t) == 0 {
				t.Error("no accept call failed")
			}
		})
	}
}

// TestSmallCgroup runs a node in a cgroup of 128 MiB. Hostile clients make it use as much memory as they can: with incomplete frames, unread
// answers, compressed batches and floods of publishes. The kernel must not kill the node, and the node must serve another client all the time.
func TestSmallCgroup(t *testing.T) {
	const memory = 128 << 20
	group := harness.NewMemoryGroup(t, memory)
	s := harness.NewServer(t, harness.Config{Wrapper: group.Wrapper()})
	j := harness.NewJournal(harness.Seed(t), "small", 4)
	j.NewStream(t, s.Address())
	p := harness.StartProducer(t, j, s.Address(), harness.ProducerConfig{})
	await(t, j, s, 1000)

	c := harness.Connect(t, s.Address())
	if _, err := c.CreateStream(harness.Context(t), client.StreamConfig{Name: "bomb", Subjects: []string{"bomb.>"}}); err != nil {
		t.Fatal(err)
	}
	r, err := harness.DialReader(s.Address())
	if err != nil {
		t.Fatal(err)
	}
	st, err := r.Stream("bomb")
	if err := errors.Join(err, r.Close()); err != nil {
		t.Fatal(err)
	}

	attack, stop := context.WithCancel(t.Context())
	defer stop()
	var clients sync.WaitGroup
	repeat := func(clientCount int, f func(c *hostileConn)) {
		for range clientCount {
			clients.Go(func() {
				for attack.Err() == nil {
					if c := dialHostile(attack, s.Address()); c != nil {
						release := context.AfterFunc(attack, func() { _ = c.Close() })
						f(c)
						release()
						_ = c.Close()
					}
				}
			})
		}
	}
	large := wire.AppendPublish(nil, 1, make([]byte, wire.MaxBatch))
	repeat(24, func(c *hostileConn) { // an incomplete frame
		c.send(large[:len(large)-100])
		c.wait(2 * time.Second)
	})
	repeat(12, func(c *hostileConn) { // a subscriber that does not read
		c.send((&wire.Subscribe{Filter: ">", Start: wire.Start{From: wire.FromFirst}, Credit: 32 << 20}).AppendTo(nil, 1))
		c.wait(2 * time.Second)
	})
	repeat(3, func(c *hostileConn) { // METADATA without reading the answers
		var requests []byte
		for i := range uint32(2000) {
			requests = (&wire.Metadata{Select: wire.SelectAll}).AppendTo(requests, 1+i)
		}
		for range 200 {
			c.send(requests)
		}
	})
	repeat(2, func(c *hostileConn) { // PING without reading the answers
		var pings []byte
		for i := range uint64(10_000) {
			pings = wire.Ping{Data: i}.AppendTo(pings, wire.OpPing, 0)
		}
		for range 200 {
			c.send(pings)
		}
	})
	var bomb wire.Builder
	bomb.Reset(nil, wire.MaxBatch)
	for range 3 {
		if err := bomb.Append("bomb.a", nil, make([]byte, 300<<10), nil, 1); err != nil {
			t.Fatal(err)
		}
	}
	if err := bomb.Append("bomb.b", nil, nil, nil, 1); err != nil { // a second subject: the node must decompress the batch for each filter
		t.Fatal(err)
	}
	zipped := wire.AppendPublish(nil, 1, bomb.Finish(0, true))
	repeat(4, func(c *hostileConn) {
		c.send((&wire.Open{Stream: st.ID, MapVersion: st.MapVersion}).AppendTo(nil, 1))
		for range 2000 {
			c.send(zipped)
		}
	})
	repeat(6, func(c *hostileConn) {
		c.send((&wire.Subscribe{Filter: "bomb.b", Start: wire.Start{From: wire.FromFirst}, Credit: 32 << 20}).AppendTo(nil, 1))
		c.wait(2 * time.Second)
	})

	most := int64(0)
	for round, began := 0, time.Now(); round < 6 || time.Since(began) < 5*time.Second; round++ { // the buffers need time to fill
		await(t, j, s, 50)
		most = max(most, group.Resident(t))
	}
	stop()
	clients.Wait()
	await(t, j, s, 1000)
	p.Finish(t)
	j.MustCheck(t, s.Address())
	noFailures(t, j)
	harness.Report(t, "small cgroup", "a node in %d MiB used at most %d MiB while hostile clients attacked it", memory>>20, most>>20)
}

// hostileConn is a connection that has sent HELLO. Its errors are ignored, since the node may close it at any time.
type hostileConn struct{ net.Conn }

// dialHostile returns nil if the node does not accept the connection.
func dialHostile(ctx context.Context, address string) *hostileConn {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil
	}
	c := &hostileConn{conn}
	c.send(helloFrame)
	return c
}

// send writes for at most a second: the node may stop reading.
func (c *hostileConn) send(b []byte) {
	_ = c.SetWriteDeadline(time.Now().Add(time.Second))
	_, _ = c.Write(b)
}

// wait sends nothing until the node closes the connection, or most has passed. It reads at most 1,000 bytes.
func (c *hostileConn) wait(most time.Duration) {
	_ = c.SetReadDeadline(time.Now().Add(most))
	for range 10 {
		if _, err := c.Read(make([]byte, 100)); err != nil {
			return
		}
	}
}

// readError reads one ERROR frame.
func readError(c net.Conn) (e wire.Error, err error) {
	var buf []byte
	for {
		f, _, err := wire.Decode(buf, wire.DefaultFrameLimit)
		if err == nil {
			return e, e.Decode(f.Body)
		}
		if !errors.Is(err, wire.ErrShort) {
			return e, err
		}
		b := make([]byte, 4096)
		n, err := c.Read(b)
		if n == 0 && err == nil {
			err = io.ErrNoProgress
		}
		if err != nil {
			return e, err
		}
		buf = append(buf, b[:n]...)
	}
}
