package broker

import (
	"bytes"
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
	n := startNode(t, t.TempDir(), func(c *Config) { c.MaxRequests = count })
	var others []*peer
	for range 4 * len(n.loops) { // some on every loop
		others = append(others, connect(t, n))
	}
	p := connect(t, n)
	p.streamOf("orders")
	flood := requests(count)
	var answered atomic.Int64
	served := make(chan error, 1)
	go func() {
		for answered.Load() < count {
			f, err := p.read()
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
	p.send(flood) // when it returns, the node has read all but what the socket buffers hold
	for _, o := range others {
		o.send(wire.Ping{Data: 1}.AppendTo(nil, wire.OpPing, 0))
	}
	for i, o := range others {
		o.recv(wire.OpPong)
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
	n := startNode(t, t.TempDir(), func(c *Config) { c.MaxRequests = limit })
	p := connect(t, n)
	p.streamOf("orders")
	go func() { _, _ = p.conn.Write(requests(count)) }()
	answered, refused := 0, 0
	for answered+refused < count {
		f, err := p.read()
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
	p.streamOf("orders")
}

// Clients that wait for answers before they send more are never refused, although so many share a loop that new requests arrive all the time.
func TestSteadyAsks(t *testing.T) {
	t.Parallel()
	const limit, clients = 64, 8
	n := startNode(t, t.TempDir(), func(c *Config) { c.MaxRequests = limit })
	connect(t, n).streamOf("orders")
	var all errgroup.Group
	for range clients * len(n.loops) {
		p := connect(t, n)
		p.send(requests(limit))
		all.Go(func() error {
			for answered := 0; answered < 100*limit; {
				var more []byte
				for range limit / 4 { // together, so that the node finds several when the client's turn comes
					f, err := p.read()
					if err != nil || f.Op != wire.OpTopology {
						return fmt.Errorf("after %d answers: %s, %v", answered, f.Op, err)
					}
					answered++
					more = (&wire.Metadata{}).AppendTo(more, f.Corr)
				}
				if _, err := p.conn.Write(more); err != nil {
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
	n := startNode(t, t.TempDir())
	p := connect(t, n)
	p.streamOf("orders")
	onSession(n, func(s *session) {
		unread := len(s.output())
		s.write(make([]byte, readAhead+1))
		err := s.metadata(1000, &wire.Metadata{})
		if e, ok := errors.AsType[*wire.Error](err); !ok || e.Code != wire.CodeOverloaded || !e.Retriable() || len(s.out) > unread+readAhead+1 {
			t.Errorf("%v", err)
		}
		s.out = s.out[:unread]
	})
	p.streamOf("orders")
}

// For a client that has not read anything, the node reads little in advance, however much the client asks for. When the client reads, it
// gets everything.
func TestLittleIsReadAhead(t *testing.T) {
	t.Parallel()
	n := startNode(t, t.TempDir())
	writer := connect(t, n)
	st := writer.streamOf("a")
	const entries, size = 16, 1 << 19
	for range entries {
		writer.fill(st, 0, []message{{"a", "", strings.Repeat("v", size)}})
	}
	part, err := n.find(st.ID, 0)
	if err != nil {
		t.Fatal(err)
	}
	p := connect(t, n)
	sub := p.subscribe(wire.Subscribe{Filter: "a", Credit: 64 << 20})
	for range 50 {
		p.send((&wire.Fetch{Stream: st.ID, MaxBytes: size}).AppendTo(nil, p.next()))
	}
	for range 20 { // each is fsynced, which is time enough for the loop to look again
		writer.streamOf("a")
		writer.fill(st, 0, []message{{"a", "", "v"}})
	}
	if sent := part.count.Delivered.Bytes.Load(); sent > 4*size {
		t.Errorf("the node has read %d bytes in advance", sent)
	}
	got := 0
	for got < entries*size {
		f, err := p.read()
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
	n := startNode(t, t.TempDir(), func(c *Config) { c.InboundMemory = 2 << 20; c.InFlightBytes = 16 << 20 })
	var publishing sync.WaitGroup
	for range 4 {
		p := connect(t, n)
		st := p.streamOf("orders")
		corr, _ := p.open(st, wire.Open{})
		publishing.Go(func() {
			value := make([]byte, 200<<10)
			for i := range value {
				value[i] = byte(rand.Uint32() % 16) // compressed, the value has half its size
			}
			const batches = 130
			go func() {
				for i := range uint64(batches) {
					if i == 100 { // 10 MiB are in flight
						if _, err := p.conn.Write((&wire.Metadata{}).AppendTo(nil, 1<<20)); err != nil {
							t.Error(err)
						}
					}
					if _, err := p.conn.Write(wire.AppendPublish(nil, corr, encode(t, i, true, message{"orders", "", string(value)}))); err != nil {
						t.Error(err)
						return
					}
				}
			}()
			for acked := uint64(0); acked < batches; {
				f, err := p.read()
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

// A turn serves a frame, however late it begins. Otherwise a slow machine would never serve anything.
func TestLateTurn(t *testing.T) {
	n := startNode(t, t.TempDir())
	p := connect(t, n)
	waiting := func() (bytes int) {
		onSession(n, func(s *session) { bytes = s.conn.InboundBuffered() })
		return bytes
	}
	onSession(n, func(s *session) { s.need = 1 << 20 }) // what arrives waits
	p.send(wire.Ping{Data: 1}.AppendTo(nil, wire.OpPing, 0))
	until(t, "the frame has arrived", func() bool { return waiting() > 0 })
	onSession(n, func(s *session) {
		s.need, s.costly = 1, true
		s.loop.began = time.Now().Add(-2 * turn)
		if s.traffic(); s.gaveWay {
			t.Error("the session gave way without serving a frame")
		}
	})
	p.recv(wire.OpPong)
}

// pile sends bytes on the only connection. They wait in the node until the session is resumed.
func pile(p *peer, n *Node, flood []byte) {
	p.t.Helper()
	onSession(n, func(s *session) { s.need = len(flood) + 1 })
	p.send(flood)
	until(p.t, "it has arrived", func() (all bool) {
		onSession(n, func(s *session) { all = s.conn.InboundBuffered() == len(flood) })
		return all
	})
}

// A client that sends many frames that are refused takes turns with the others.
func TestRefusalsTakeTurns(t *testing.T) {
	bad := encode(t, 0, false, message{"orders", "", ""})
	bad[len(bad)-1] ^= 1
	for name, frame := range map[string]func(corr uint32) []byte{
		"misplaced": func(uint32) []byte { return wire.AppendEmpty(nil, wire.OpClose, 1<<20) },
		"bad batch": func(corr uint32) []byte { return wire.AppendPublish(nil, corr, bad) },
		"request":   func(uint32) []byte { return (&wire.Metadata{}).AppendTo(nil, 1<<20) },
	} {
		t.Run(name, func(t *testing.T) {
			n := startNode(t, t.TempDir())
			p := connect(t, n)
			corr, _ := p.open(p.streamOf("orders"), wire.Open{})
			frame := frame(corr)
			flood := bytes.Repeat(frame, waitBytes/2/len(frame))
			pile(p, n, flood)
			onSession(n, func(s *session) {
				s.loop.began = time.Now()
				s.resume()
				if left := s.conn.InboundBuffered(); !s.gaveWay || left == 0 || left == len(flood) {
					t.Errorf("%d of %d bytes are left after one turn; gave way: %v", left, len(flood), s.gaveWay)
				}
			})
		})
	}
}

// Frames that are larger than peekBytes take turns as small ones do.
func TestLargeFramesTakeTurns(t *testing.T) {
	value := strings.Repeat("v", peekBytes)
	mixed := batch(t, 0, message{"orders", "", value}, message{"orders.x", "", value})
	bad := batch(t, 0, message{"orders", "", value + value})
	bad[len(bad)-1] ^= 1
	for name, b := range map[string][]byte{"mixed": mixed, "refused": bad} {
		t.Run(name, func(t *testing.T) {
			n := startNode(t, t.TempDir())
			p := connect(t, n)
			corr, _ := p.open(p.streamOf("orders"), wire.Open{})
			frame := wire.AppendPublish(nil, corr, b)
			flood := bytes.Repeat(frame, 3)
			pile(p, n, flood)
			onSession(n, func(s *session) {
				s.loop.began = time.Now().Add(-time.Hour) // the turn is over, but a frame is still served
				s.resume()
				if left := s.conn.InboundBuffered(); !s.gaveWay || left != 2*len(frame) {
					t.Errorf("%d of %d bytes are left after one turn; gave way: %v", left, len(flood), s.gaveWay)
				}
			})
		})
	}
}

// Nothing is written after an error that ends the connection, also no answer that was made before the error was written.
func TestNothingIsWrittenAfterTheEnd(t *testing.T) {
	n := startNode(t, t.TempDir())
	p := connect(t, n)
	onSession(n, func(s *session) {
		s.fatal(&wire.Error{Code: wire.CodeState, Message: "enough"})
		s.write(wire.Ping{Data: 7}.AppendTo(nil, wire.OpPong, 0))
	})
	p.recv(wire.OpError)
	if f, err := p.read(); err == nil {
		t.Errorf("%s after the last error", f.Op)
	}
}

// Other clients have many unfinished frames. That does not end the connection of a client that sends many requests.
func TestUnfinishedFramesEndNobodyElse(t *testing.T) {
	n := startNode(t, t.TempDir(), func(c *Config) { c.InboundMemory = 4 << 20 })
	big := wire.AppendPublish(nil, 1, make([]byte, wire.MaxBatch))
	for range 3 {
		connect(t, n).send(big[:len(big)-1])
	}
	until(t, "they have arrived", func() bool { return n.inbound.Load() > n.config().InboundMemory/2 })
	p := connect(t, n)
	const count = 5_000
	go func() { _, _ = p.conn.Write(requests(count)) }()
	for answers := 0; answers < count; answers++ {
		f, err := p.read()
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
	n := startNode(t, t.TempDir())
	p := connect(t, n)
	for i := range 3 {
		p.create(wire.CreateStream{Name: fmt.Sprintf("wide%d", i), Partitions: 200})
	}
	const times = 50
	var want []byte
	for i := range times {
		p.send((&wire.Metadata{}).AppendTo(nil, uint32(1000+i)))
		f := p.recv(wire.OpTopology)
		if want == nil {
			var top wire.Topology
			if err := top.Decode(f.Body); err != nil {
				t.Fatal(err)
			}
			for _, st := range top.Streams {
				if len(st.Partitions) != 200 || slices.ContainsFunc(st.Partitions, func(p wire.PartitionInfo) bool { return p.Leader != n.identity.Node }) {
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
	p.send((&wire.Metadata{Select: wire.SelectFilter, Name: "wide1.>"}).AppendTo(nil, p.next()))
	var top wire.Topology
	if f := p.recv(wire.OpTopology); top.Decode(f.Body) != nil || len(top.Streams) != 1 || top.Streams[0].Name != "wide1" {
		t.Errorf("%+v", top)
	}
}

// A connection with much open is released in several turns, and completely.
func TestManyConversationsEnd(t *testing.T) {
	const count = 5_000
	n := startNode(t, t.TempDir(), func(c *Config) { c.MaxRequests = count })
	p := connect(t, n)
	var all []byte
	for i := range count {
		all = (&wire.Subscribe{Filter: "nothing", Credit: 1}).AppendTo(all, uint32(i+1))
	}
	go func() { _, _ = p.conn.Write(all) }()
	for range count {
		p.recv(wire.OpOK)
	}
	subscriptions := func() (sum int64) {
		for _, l := range n.loops {
			sum += l.count.Subscriptions.Load()
		}
		return sum
	}
	if got := subscriptions(); got != count {
		t.Fatalf("%d subscriptions", got)
	}
	_ = p.conn.Close()
	until(t, "nothing of it is left", func() bool { return subscriptions() == 0 && n.memory.State.Used() == 0 })
}

// Functions that yield are called in order, and each once.
func TestTurns(t *testing.T) {
	n := startNode(t, t.TempDir())
	connect(t, n) // gnet has started its loop
	l := n.loops[slices.IndexFunc(n.loops, func(l *loop) bool { l.mu.Lock(); defer l.mu.Unlock(); return l.events != nil })]
	var got []int
	done := make(chan struct{})
	l.post(func() {
		for i := range 100 {
			l.yield(func() {
				for began := time.Now(); time.Since(began) < turn/4; { // a few fit into a turn
				}
				if got = append(got, i); i%10 == 0 {
					l.yield(func() { got = append(got, 1000+i) })
				}
				if i == 99 {
					l.yield(func() { close(done) })
				}
			})
		}
	})
	select {
	case <-done:
	case <-time.After(patience):
		t.Fatal("some functions were never called")
	}
	if want := 110; len(got) != want || !slices.IsSorted(got[:100]) || !slices.IsSorted(got[100:]) {
		t.Errorf("%d calls: %v", len(got), got)
	}
}
