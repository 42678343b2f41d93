package native_test

import (
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/frontend/native"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestFrameTimeout(t *testing.T) {
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.FrameTimeout = time.Second })
	neighbour := Connect(t, n)
	whole := wire.AppendPublish(nil, 1, make([]byte, 100<<10))

	t.Run("half a frame and silence", func(t *testing.T) {
		p := Connect(t, n)
		p.Send(whole[:50<<10])
		if e := p.RecvError(wire.CodeIdle); e.Bits&wire.ErrorEndsConnection == 0 || !strings.Contains(e.Message, "completely") {
			t.Errorf("%v", &e)
		}
		p.RecvEnd()
	})
	t.Run("a byte now and then", func(t *testing.T) {
		p := Connect(t, n)
		done := make(chan struct{})
		go func() {
			defer close(done)
			tick := time.NewTicker(20 * time.Millisecond)
			defer tick.Stop()
			for i := range whole {
				if _, err := p.Conn.Write(whole[i : i+1]); err != nil {
					return
				}
				<-tick.C
			}
		}()
		p.RecvError(wire.CodeIdle)
		p.Conn.Close()
		<-done
	})
	Alive(t, neighbour)
	if got := n.Closures[env.ClosedFrame].Load(); got != 2 {
		t.Errorf("%d counted", got)
	}
}

// A client that does not read what waits for it is disconnected. One that gives no credit is not slow.
func TestSlowConsumer(t *testing.T) {
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.SlowConsumerTimeout = time.Second })
	producer := Connect(t, n)
	st := producer.StreamOf("slow")
	frugal := Connect(t, n)
	frugal.Subscribe(wire.Subscribe{Filter: "slow", Start: wire.Start{From: wire.FromFirst}, Credit: 1})
	slow := Connect(t, n)
	_ = slow.Conn.(*net.TCPConn).SetReadBuffer(4 << 10)
	slow.Subscribe(wire.Subscribe{Filter: "slow", Start: wire.Start{From: wire.FromFirst}, Credit: 64 << 20})
	corr, _ := producer.Open(st, wire.Open{})
	for i := range uint64(32) {
		producer.Send(wire.AppendPublish(nil, corr, Batch(t, i, Message{Subject: "slow", Key: "", Value: strings.Repeat("x", 400<<10)})))
		producer.Acks(corr, i, i+1)
		if i == 0 {
			frugal.Recv(wire.OpRecords) // the first RECORDS exceeds its credit; unread, it would make this client slow too
		}
	}
	Eventually(t, "the slow one closed", func() bool { return n.Closures[env.ClosedConsumer].Load() == 1 })
	Eventually(t, "its bytes given back", func() bool { return n.Outbound.Load() < 1<<20 })
	Alive(t, producer)
	Alive(t, frugal)
}

// A client reads slowly, but as fast as it has to. It is not disconnected, however much its kernel and the node's kernel buffer.
func TestSlowReaderStays(t *testing.T) {
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.SlowConsumerTimeout = 2 * time.Second })
	producer := Connect(t, n)
	st := producer.StreamOf("slow")
	corr, _ := producer.Open(st, wire.Open{})
	const batches = 32
	for i := range uint64(batches) {
		producer.Send(wire.AppendPublish(nil, corr, Batch(t, i, Message{Subject: "slow", Key: "", Value: strings.Repeat("x", 400<<10)})))
		producer.Acks(corr, i, i+1)
	}
	slow := Connect(t, n)
	_ = slow.Conn.(*net.TCPConn).SetReadBuffer(64 << 10)
	slow.Subscribe(wire.Subscribe{Filter: "slow", Start: wire.Start{From: wire.FromFirst}, Credit: 64 << 20})
	read := func(bytes int) {
		if _, err := io.ReadFull(slow.Conn, make([]byte, bytes)); err != nil {
			t.Fatal(err)
		}
	}
	read(6 << 20) // the client has shown that it reads, so the node's kernel buffers much for it
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for range 60 {
		<-tick.C
		read(24 << 10)
	}
	if got := n.Closures[env.ClosedConsumer].Load(); got != 0 {
		t.Errorf("%d closed", got)
	}
}

type panicking struct{ auth.AllowClients }

func (a panicking) Authorize(id *auth.Identity, action auth.Action, resource []byte) error {
	if string(resource) == "boom" {
		panic("an authorizer that panics")
	}
	return a.AllowClients.Authorize(id, action, resource)
}

// A panic in serving one connection ends that connection, and no other.
func TestPanicIsContained(t *testing.T) {
	var armed atomic.Bool
	once := zap.Hooks(func(e zapcore.Entry) error {
		if e.Message == "connection refused" && armed.CompareAndSwap(true, false) {
			panic("a logger that panics")
		}
		return nil
	})
	n := StartNode(t, t.TempDir(), func(c *env.Config) {
		c.Authorizer = panicking{}
		c.Logger = zap.New(zapcore.NewCore(zapcore.NewJSONEncoder(zap.NewProductionEncoderConfig()), zapcore.AddSync(discard{}), zap.DebugLevel), once)
		c.HandshakeTimeout = time.Second
	})
	neighbour := Connect(t, n)
	st := neighbour.StreamOf("fine")

	boom := Connect(t, n)
	boom.Send((&wire.Subscribe{Filter: "boom", Credit: 1}).AppendTo(nil, boom.Next()))
	boom.RecvError(wire.CodeInternal)
	boom.RecvEnd()

	armed.Store(true)
	late := Dial(t, n) // it sends no HELLO, so the sweep refuses it, and the logger panics
	late.RecvError(wire.CodeInternal)
	late.RecvEnd()
	if armed.Load() {
		t.Error("nothing panicked")
	}
	neighbour.Fill(st, 0, Values("fine", 3, "%d"))
	Eventually(t, "everything counted down", func() bool { return n.Connections.Load() == 1 })
}

type discard struct{}

func (discard) Write(b []byte) (int, error) { return len(b), nil }

// A turn ends just after the last frame. The next turn then finds nothing, and no frame has begun to arrive.
func TestNoFrameBeginsInNothing(t *testing.T) {
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.FrameTimeout = time.Second })
	p := Connect(t, n)
	Alive(t, p)
	type seen struct{ sessions, began int }
	look := make(chan seen, len(n.Server.Loops()))
	n.Server.EachLoopWait(func(l *native.Loop) {
		var here seen
		for s := range l.Sessions() {
			s.Resume()
			here.sessions++
			if !s.Progress().FrameBegan().IsZero() {
				here.began++
			}
		}
		look <- here
	})
	close(look)
	var all seen
	for here := range look {
		all.sessions, all.began = all.sessions+here.sessions, all.began+here.began
	}
	if all.sessions != 1 || all.began != 0 {
		t.Errorf("%d sessions, %d frames have begun to arrive, want 1 and 0", all.sessions, all.began)
	}
	Alive(t, p)
}

// A connection that ends for two reasons counts for the first. The memory of what had arrived on it is released at once, before its client
// closes.
func TestOneClosureOneReason(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	p.Send(wire.AppendPublish(nil, 1, make([]byte, 100<<10))[:50<<10])
	Eventually(t, "half a frame waits", func() bool { return n.Inbound.Load() == 50<<10 })
	n.Server.EachLoopWait(func(l *native.Loop) {
		for s := range l.Sessions() {
			s.TimeOut(env.ClosedFrame, "too slow")
		}
	})
	p.RecvError(wire.CodeIdle)
	held := make(chan int64, len(n.Server.Loops()))
	n.Server.EachLoopWait(func(l *native.Loop) { // runs after the round that wrote the error
		for s := range l.Sessions() {
			held <- n.Inbound.Load() + int64(s.Conn().InboundBuffered())
			s.Drop(env.ClosedConsumer, "does not read either")
		}
	})
	if got := <-held; got != 0 {
		t.Errorf("%d bytes of a session that is ending are held", got)
	}
	for why := range env.CloseReasons {
		want := int64(0)
		if why == env.ClosedFrame {
			want = 1
		}
		if got := n.Closures[why].Load(); got != want {
			t.Errorf("%d closures for %s, want %d", got, why, want)
		}
	}
}
