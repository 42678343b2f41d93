package native_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/frontend/native"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/proto/wire"
)

// requests returns so many requests for the topology.
func requests(count int) (b []byte) {
	for i := range count {
		b = (&wire.Metadata{}).AppendTo(b, uint32(i+1))
	}
	return b
}

// A client that sends many requests at once has to wait for the answers. Other clients of the same loop do not wait for them.
func TestManyAsks(t *testing.T) {
	const count = 10_000
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.MaxRequests = count })
	var others []*WireClient
	for range 4 * len(n.Server.Loops()) { // some on every loop
		others = append(others, Connect(t, n))
	}
	p := Connect(t, n)
	p.StreamOf("orders")
	flood := requests(count)
	var answered atomic.Int64
	served := make(chan error, 1)
	go func() {
		for answered.Load() < count {
			f, err := p.Read()
			if err == nil && f.Op != wire.OpTopology {
				err = fmt.Errorf("%s is no answer", f.Op)
			}
			if err != nil {
				served <- err
				return
			}
			answered.Add(1)
		}
		served <- nil
	}()
	p.Send(flood) // when it returns, the node has read all but what the socket buffers hold
	for _, o := range others {
		o.Send(wire.Ping{Data: 1}.AppendTo(nil, wire.OpPing, 0))
	}
	for i, o := range others {
		o.Recv(wire.OpPong)
		if got := answered.Load(); got >= count {
			t.Fatalf("%d other clients had to wait for all of %d answers", i+1, got)
		}
	}
	if err := <-served; err != nil {
		t.Errorf("after %d answers: %v", answered.Load(), err)
	}
}

// Requests beyond the number that a connection may have waiting are refused. All requests are answered.
func TestTooManyAsks(t *testing.T) {
	const limit, count = 16, 5_000
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.MaxRequests = limit })
	p := Connect(t, n)
	p.StreamOf("orders")
	go func() { _, _ = p.Conn.Write(requests(count)) }()
	answered, refused := 0, 0
	for answered+refused < count {
		f, err := p.Read()
		if err != nil {
			t.Fatalf("after %d answers and %d refusals: %v", answered, refused, err)
		}
		switch f.Op {
		case wire.OpTopology:
			answered++
		case wire.OpError:
			var e wire.Error
			if err := e.Decode(f.Body); err != nil || e.Code != wire.CodeOverloaded || !e.Retriable() || e.Bits&wire.ErrorEndsCorr == 0 || e.Bits&wire.ErrorEndsConnection != 0 {
				t.Fatalf("%v, %v", &e, err)
			}
			refused++
		}
	}
	if answered < limit || refused == 0 {
		t.Errorf("%d answered, %d refused", answered, refused)
	}
	p.StreamOf("orders")
}

// Clients that wait for answers before they send more are never refused, although so many share a loop that new requests arrive all the time.
func TestSteadyAsks(t *testing.T) {
	t.Parallel()
	const limit, clients = 64, 8
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.MaxRequests = limit })
	Connect(t, n).StreamOf("orders")
	var all errgroup.Group
	for range clients * len(n.Server.Loops()) {
		p := Connect(t, n)
		p.Send(requests(limit))
		all.Go(func() error {
			for answered := 0; answered < 100*limit; {
				var more []byte
				for range limit / 4 { // together, so that the node finds several when the client's turn comes
					f, err := p.Read()
					if err != nil || f.Op != wire.OpTopology {
						return fmt.Errorf("after %d answers: %s, %v", answered, f.Op, err)
					}
					answered++
					more = (&wire.Metadata{}).AppendTo(more, f.Corr)
				}
				if _, err := p.Conn.Write(more); err != nil {
					return err
				}
			}
			return nil
		})
	}
	if err := all.Wait(); err != nil {
		t.Error(err)
	}
}

// A client that does not read its answers gets no more of them. To make them is work that delays other clients.
func TestUnreadAnswers(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	p.StreamOf("orders")
	onSession(n, func(s *native.Session) {
		unread := len(s.Output())
		s.Write(make([]byte, native.ReadAhead+1))
		err := s.Metadata(1000, &wire.Metadata{})
		if e, ok := errors.AsType[*wire.Error](err); !ok || e.Code != wire.CodeOverloaded || !e.Retriable() || len(*s.Out()) > unread+native.ReadAhead+1 {
			t.Errorf("%v", err)
		}
		*s.Out() = (*s.Out())[:unread]
	})
	p.StreamOf("orders")
}

// For a client that has not read anything, the node reads little in advance, however much the client asks for. When the client reads, it
// gets everything.
func TestLittleIsReadAhead(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	writer := Connect(t, n)
	st := writer.StreamOf("a")
	const entries, size = 16, 1 << 19
	for range entries {
		writer.Fill(st, 0, []Message{{Subject: "a", Key: "", Value: strings.Repeat("v", size)}})
	}
	part, err := n.Replicas.Find(st.ID, 0)
	if err != nil {
		t.Fatal(err)
	}
	p := Connect(t, n)
	sub := p.Subscribe(wire.Subscribe{Filter: "a", Credit: 64 << 20})
	for range 50 {
		p.Send((&wire.Fetch{Stream: st.ID, MaxBytes: size}).AppendTo(nil, p.Next()))
	}
	for range 20 { // each is fsynced, which is time enough for the loop to look again
		writer.StreamOf("a")
		writer.Fill(st, 0, []Message{{Subject: "a", Key: "", Value: "v"}})
	}
	if sent := part.Count.Delivered.Bytes.Load(); sent > 4*size {
		t.Errorf("the node has read %d bytes in advance", sent)
	}
	got := 0
	for got < entries*size {
		f, err := p.Read()
		if err != nil {
			t.Fatal(err)
		}
		if f.Op == wire.OpRecords && f.Corr == sub {
			got += len(f.Body)
		}
	}
}

// Clients send compressed publishes as fast as they can. These are more bytes than the node keeps of frames that have not arrived whole.
// That ends no connection.
func TestCompressedWindow(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.InboundMemory = 2 << 20; c.InFlightBytes = 16 << 20 })
	var publishing sync.WaitGroup
	for range 4 {
		p := Connect(t, n)
		st := p.StreamOf("orders")
		corr, _ := p.Open(st, wire.Open{})
		publishing.Go(func() {
			value := make([]byte, 200<<10)
			for i := range value {
				value[i] = byte(rand.Uint32() % 16) // compressed, the value has half its size
			}
			batch := Encode(t, 0, true, Message{Subject: "orders", Key: "", Value: string(value)}) // once: it is slow under the race detector
			const batches = 130
			go func() {
				for i := range uint64(batches) {
					if i == 100 { // 10 MiB are in flight
						if _, err := p.Conn.Write((&wire.Metadata{}).AppendTo(nil, 1<<20)); err != nil {
							t.Error(err)
						}
					}
					binary.LittleEndian.PutUint64(batch[12:], i) // the sequence
					if _, err := p.Conn.Write(wire.AppendPublish(nil, corr, withChecksum(batch))); err != nil {
						t.Error(err)
						return
					}
				}
			}()
			for acked := uint64(0); acked < batches; {
				f, err := p.Read()
				if err != nil {
					t.Errorf("after %d acknowledgements: %v", acked, err)
					return
				}
				switch f.Op {
				case wire.OpAck:
					var a wire.Ack
					if err := a.Decode(f.Body); err != nil {
						t.Error(err)
						return
					}
					acked += a.Count
				case wire.OpError:
					var e wire.Error
					if err := e.Decode(f.Body); err != nil || e.Bits&wire.ErrorEndsConnection != 0 || e.Code != wire.CodeOverloaded && e.Code != wire.CodeInFlight {
						t.Errorf("%v, %v", &e, err)
						return
					}
					acked++ // the test does not send it again
				}
			}
		})
	}
	publishing.Wait()
}

// Whole frames wait for the next turn only while half of the memory for arriving frames stays free. Otherwise they could fill it, and the
// node would end connections that do nothing wrong.
func TestTurnsLeaveInboundMemory(t *testing.T) {
	for _, x := range []struct {
		othersHold int64
		givesWay   bool
	}{{0, true}, {1 << 20, false}} {
		n := StartNode(t, t.TempDir(), func(c *env.Config) { c.InboundMemory = 2 << 20 })
		p := Connect(t, n)
		pings := bytes.Repeat(wire.Ping{Data: 1}.AppendTo(nil, wire.OpPing, 0), 2)
		onSession(n, func(s *native.Session) { *s.Need() = 1 << 20 }) // what arrives waits
		p.Send(pings)
		Eventually(t, "the frames have arrived", func() bool { return n.Inbound.Load() == int64(len(pings)) })
		onSession(n, func(s *native.Session) {
			defer n.Inbound.Add(-x.othersHold)
			n.Inbound.Add(x.othersHold)
			*s.Need() = 1
			*s.Loop().Began() = time.Now().Add(-2 * native.Turn)
			if s.Traffic(); s.GaveWay() != x.givesWay {
				t.Errorf("others hold %d bytes: the session gave way: %v, want %v", x.othersHold, s.GaveWay(), x.givesWay)
			}
		})
		p.Recv(wire.OpPong)
		p.Recv(wire.OpPong)
	}
}

// A turn serves a frame, however late it begins. Otherwise a slow machine would never serve anything.
func TestLateTurn(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	waiting := func() (bytes int) {
		onSession(n, func(s *native.Session) { bytes = s.Conn().InboundBuffered() })
		return bytes
	}
	onSession(n, func(s *native.Session) { *s.Need() = 1 << 20 }) // what arrives waits
	p.Send(wire.Ping{Data: 1}.AppendTo(nil, wire.OpPing, 0))
	Eventually(t, "the frame has arrived", func() bool { return waiting() > 0 })
	onSession(n, func(s *native.Session) {
		*s.Need(), *s.Costly() = 1, true
		*s.Loop().Began() = time.Now().Add(-2 * native.Turn)
		if s.Traffic(); s.GaveWay() {
			t.Error("the session gave way without serving a frame")
		}
	})
	p.Recv(wire.OpPong)
}

// pile sends bytes on the only connection. They wait in the node until the session is resumed.
func pile(p *WireClient, n *node.Node, flood []byte) {
	p.T.Helper()
	onSession(n, func(s *native.Session) { *s.Need() = len(flood) + 1 })
	p.Send(flood)
	Eventually(p.T, "it has arrived", func() (all bool) {
		onSession(n, func(s *native.Session) { all = s.Conn().InboundBuffered() == len(flood) })
		return all
	})
}

// A client that sends many frames that are refused takes turns with the others.
func TestRefusalsTakeTurns(t *testing.T) {
	bad := Encode(t, 0, false, Message{Subject: "orders", Key: "", Value: ""})
	bad[len(bad)-1] ^= 1
	for name, frame := range map[string]func(corr uint32) []byte{
		"misplaced": func(uint32) []byte { return wire.AppendEmpty(nil, wire.OpClose, 1<<20) },
		"bad batch": func(corr uint32) []byte { return wire.AppendPublish(nil, corr, bad) },
		"request":   func(uint32) []byte { return (&wire.Metadata{}).AppendTo(nil, 1<<20) },
	} {
		t.Run(name, func(t *testing.T) {
			n := StartNode(t, t.TempDir())
			p := Connect(t, n)
			corr, _ := p.Open(p.StreamOf("orders"), wire.Open{})
			frame := frame(corr)
			flood := bytes.Repeat(frame, native.WaitBytes/2/len(frame))
			pile(p, n, flood)
			onSession(n, func(s *native.Session) {
				*s.Loop().Began() = time.Now()
				s.Resume()
				if left := s.Conn().InboundBuffered(); !s.GaveWay() || left == 0 || left == len(flood) {
					t.Errorf("%d of %d bytes are left after one turn; gave way: %v", left, len(flood), s.GaveWay())
				}
			})
		})
	}
}

// Frames that are larger than peekBytes take turns as small ones do.
func TestLargeFramesTakeTurns(t *testing.T) {
	value := strings.Repeat("v", native.PeekBytes)
	mixed := Batch(t, 0, Message{Subject: "orders", Key: "", Value: value}, Message{Subject: "orders.x", Key: "", Value: value})
	bad := Batch(t, 0, Message{Subject: "orders", Key: "", Value: value + value})
	bad[len(bad)-1] ^= 1
	for name, b := range map[string][]byte{"mixed": mixed, "refused": bad} {
		t.Run(name, func(t *testing.T) {
			n := StartNode(t, t.TempDir())
			p := Connect(t, n)
			corr, _ := p.Open(p.StreamOf("orders"), wire.Open{})
			frame := wire.AppendPublish(nil, corr, b)
			flood := bytes.Repeat(frame, 3)
			pile(p, n, flood)
			onSession(n, func(s *native.Session) {
				*s.Loop().Began() = time.Now().Add(-time.Hour) // the turn is over, but a frame is still served
				s.Resume()
				if left := s.Conn().InboundBuffered(); !s.GaveWay() || left != 2*len(frame) {
					t.Errorf("%d of %d bytes are left after one turn; gave way: %v", left, len(flood), s.GaveWay())
				}
			})
		})
	}
}

// Nothing is written after an error that ends the connection, also no answer that was made before the error was written.
func TestNothingIsWrittenAfterTheEnd(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	onSession(n, func(s *native.Session) {
		s.Fatal(&wire.Error{Code: wire.CodeState, Message: "enough"})
		s.Write(wire.Ping{Data: 7}.AppendTo(nil, wire.OpPong, 0))
	})
	p.Recv(wire.OpError)
	if f, err := p.Read(); err == nil {
		t.Errorf("%s after the last error", f.Op)
	}
}

// The loop may check a connection's deadlines in the round in which an error ends it, before it writes. The client still gets the error.
func TestLastErrorOutlastsTheSweep(t *testing.T) {
	for _, silent := range []time.Duration{0, time.Hour} {
		t.Run(fmt.Sprint("silent for ", silent), func(t *testing.T) {
			n := StartNode(t, t.TempDir())
			p := Connect(t, n)
			onSession(n, func(s *native.Session) {
				s.Fatal(&wire.Error{Code: wire.CodeState, Message: "enough"})
				s.CheckDeadlines(time.Now().Add(silent))
			})
			p.RecvError(wire.CodeState)
			p.RecvEnd()
		})
	}
}

// Other clients have many unfinished frames. That does not end the connection of a client that sends many requests.
func TestUnfinishedFramesEndNobodyElse(t *testing.T) {
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.InboundMemory = 4 << 20 })
	big := wire.AppendPublish(nil, 1, make([]byte, wire.MaxBatch))
	for range 3 {
		Connect(t, n).Send(big[:len(big)-1])
	}
	Eventually(t, "they have arrived", func() bool { return n.Inbound.Load() > n.Config().InboundMemory/2 })
	p := Connect(t, n)
	const count = 5_000
	go func() { _, _ = p.Conn.Write(requests(count)) }()
	for answers := range count {
		f, err := p.Read()
		if err != nil {
			t.Fatalf("after %d answers: %v", answers, err)
		}
		if f.Op == wire.OpError {
			var e wire.Error
			if err := e.Decode(f.Body); err != nil || e.Bits&wire.ErrorEndsConnection != 0 {
				t.Fatalf("after %d answers: %v, %v", answers, &e, err)
			}
		}
	}
}

// Many partitions are described off the loops, one list at a time, each in full.
func TestLongTopology(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	for i := range 3 {
		p.Create(wire.CreateStream{Name: fmt.Sprintf("wide%d", i), Partitions: 200})
	}
	const times = 50
	var want []byte
	for i := range times {
		p.Send((&wire.Metadata{}).AppendTo(nil, uint32(1000+i)))
		f := p.Recv(wire.OpTopology)
		if want == nil {
			var top wire.Topology
			if err := top.Decode(f.Body); err != nil {
				t.Fatal(err)
			}
			for _, st := range top.Streams {
				if len(st.Partitions) != 200 || slices.ContainsFunc(st.Partitions, func(p wire.PartitionInfo) bool { return p.Leader != n.Identity.Node }) {
					t.Errorf("%s: %+v", st.Name, st.Partitions)
				}
			}
			if len(top.Streams) != 3 {
				t.Errorf("%d streams", len(top.Streams))
			}
			want = f.Body
		} else if !bytes.Equal(f.Body, want) {
			t.Error("the same request has another answer")
		}
	}
	p.Send((&wire.Metadata{Select: wire.SelectFilter, Name: "wide1.>"}).AppendTo(nil, p.Next()))
	var top wire.Topology
	if f := p.Recv(wire.OpTopology); top.Decode(f.Body) != nil || len(top.Streams) != 1 || top.Streams[0].Name != "wide1" {
		t.Errorf("%+v", top)
	}
}

// A connection with much open is released in several turns, and completely.
func TestManyConversationsEnd(t *testing.T) {
	const count = 5_000
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.MaxRequests = count })
	p := Connect(t, n)
	var all []byte
	for i := range count {
		all = (&wire.Subscribe{Filter: "nothing", Credit: 1}).AppendTo(all, uint32(i+1))
	}
	go func() { _, _ = p.Conn.Write(all) }()
	for range count {
		p.Recv(wire.OpOK)
	}
	subscriptions := func() (sum int64) {
		for _, l := range n.Server.Loops() {
			sum += l.Count().Subscriptions.Load()
		}
		return sum
	}
	if got := subscriptions(); got != count {
		t.Fatalf("%d subscriptions", got)
	}
	_ = p.Conn.Close()
	Eventually(t, "nothing of it is left", func() bool { return subscriptions() == 0 && n.Memory.State.Used() == 0 })
}

// Functions that yield are called in order, and each once.
func TestTurns(t *testing.T) {
	n := StartNode(t, t.TempDir())
	Connect(t, n) // gnet has started its loop
	l := n.Server.Loops()[slices.IndexFunc(n.Server.Loops(), func(l *native.Loop) bool { l.Mu().Lock(); defer l.Mu().Unlock(); return l.Events() != nil })]
	var got []int
	done := make(chan struct{})
	l.Post(func() {
		for i := range 100 {
			l.Yield(func() {
				for began := time.Now(); time.Since(began) < native.Turn/4; { // a few fit into a turn
				}
				if got = append(got, i); i%10 == 0 {
					l.Yield(func() { got = append(got, 1000+i) })
				}
				if i == 99 {
					l.Yield(func() { close(done) })
				}
			})
		}
	})
	select {
	case <-done:
	case <-time.After(Patience):
		t.Fatal("some functions were never called")
	}
	if want := 110; len(got) != want || !slices.IsSorted(got[:100]) || !slices.IsSorted(got[100:]) {
		t.Errorf("%d calls: %v", len(got), got)
	}
}
