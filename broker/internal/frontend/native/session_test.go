package native_test

import (
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/frontend/native"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestHandshakeRefused(t *testing.T) {
	n := StartNode(t, t.TempDir())
	for name, tc := range map[string]struct {
		send []byte
		code wire.Code
	}{
		"version":      {(&wire.Hello{MinVersion: 3, MaxVersion: 9, Role: wire.RoleClient, FrameLimit: wire.DefaultFrameLimit}).AppendTo([]byte(wire.Magic), 0), wire.CodeUnsupported},
		"not hello":    {wire.Ping{}.AppendTo([]byte(wire.Magic), wire.OpPing, 0), wire.CodeState},
		"corr":         {Hello().AppendTo([]byte(wire.Magic), 7), wire.CodeState},
		"peer":         {func() []byte { h := Hello(); h.Role = wire.RolePeer; return h.AppendTo([]byte(wire.Magic), 0) }(), wire.CodeDenied},
		"cluster":      {func() []byte { h := Hello(); h.Cluster[0] = 1; return h.AppendTo([]byte(wire.Magic), 0) }(), wire.CodeWrongCluster},
		"mechanism":    {func() []byte { h := Hello(); h.Mechanism = "plain"; return h.AppendTo([]byte(wire.Magic), 0) }(), wire.CodeAuth},
		"small frames": {func() []byte { h := Hello(); h.FrameLimit = 100; return h.AppendTo([]byte(wire.Magic), 0) }(), wire.CodeMalformed},
		"large frame":  {append([]byte(wire.Magic), 0xff, 0xff, 0xff, 0x7f), wire.CodeTooLarge},
		"zeros":        {append([]byte(wire.Magic), make([]byte, 64)...), wire.CodeMalformed},
		"trailing bytes": {func() []byte {
			return wire.Frame{Op: wire.OpHello, Body: append(Hello().AppendTo(nil, 0)[wire.HeaderBytes:], 0)}.AppendTo([]byte(wire.Magic))
		}(), wire.CodeMalformed},
	} {
		t.Run(name, func(t *testing.T) {
			p := Dial(t, n)
			p.Send(tc.send)
			if e := p.RecvError(tc.code); e.Bits&wire.ErrorEndsConnection == 0 {
				t.Errorf("bits %d do not end the connection", e.Bits)
			}
			p.RecvEnd()
		})
	}
}

// A connection has the highest version that both sides speak, and only the frames of that version.
func TestVersionIsAgreed(t *testing.T) {
	n := StartNode(t, t.TempDir())
	st := Connect(t, n).Create(wire.CreateStream{Name: "orders"})
	source := wire.Source{Import: wire.IDOf("nightly"), Subject: "orders"}
	for _, c := range []struct{ lowest, highest, want uint8 }{{1, 1, 1}, {1, 2, 2}, {2, 2, 2}, {1, 9, 2}} {
		h := Hello()
		h.MinVersion = c.lowest
		h.MaxVersion = c.highest
		p := Dial(t, n)
		p.Send(h.AppendTo([]byte(wire.Magic), 0))
		var w wire.Welcome
		if err := w.Decode(p.Recv(wire.OpWelcome).Body); err != nil || w.Version != c.want {
			t.Fatalf("%+v: version %d, %v", c, w.Version, err)
		}
		p.Send((&wire.Import{Stream: st.ID, Source: source}).AppendTo(nil, p.Next()))
		if c.want == wire.VersionSources {
			p.Recv(wire.OpImported)
			continue
		}
		p.RecvError(wire.CodeUnsupported)
		corr, _ := p.Open(st, wire.Open{})
		p.Send(wire.Frame{Op: wire.OpPublish, Version: 3, Corr: corr}.AppendTo(nil))
		p.RecvError(wire.CodeUnsupported)
	}
}

func TestMagicByteByByte(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := Dial(t, n)
	b := Hello().AppendTo([]byte(wire.Magic), 0)
	for i := range b {
		p.Send(b[i : i+1])
	}
	p.Recv(wire.OpWelcome)
}

func TestOtherProtocols(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := Dial(t, n)
	p.Send([]byte("SSH-2.0-x\r\n"))
	p.RecvEnd()
}

func TestRefusedFramesLeaveTheConnection(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	p.Send(wire.Frame{Op: 200, Corr: 5}.AppendTo(nil))
	p.RecvError(wire.CodeUnsupported)
	p.Send(wire.Frame{Op: wire.OpPing, Version: 3, Corr: 5, Body: make([]byte, 8)}.AppendTo(nil))
	p.RecvError(wire.CodeUnsupported)
	p.Send((&wire.Consumed{Outcome: wire.OutcomeDone}).AppendTo(nil, 5))
	p.RecvError(wire.CodeUnsupported)
	p.Send(wire.AppendPublish(nil, 99, Batch(t, 0, Message{Subject: "a", Key: "", Value: "v"})))
	p.RecvError(wire.CodeState)
	p.Send(wire.AppendEmpty(nil, wire.OpClose, 99))
	p.RecvError(wire.CodeState)
	p.Send(wire.Ping{Data: 42}.AppendTo(nil, wire.OpPing, 3))
	var pong wire.Ping
	if f := p.Recv(wire.OpPong); f.Corr != 3 || pong.Decode(f.Body) != nil || pong.Data != 42 {
		t.Errorf("pong %+v", f)
	}
}

func TestFatalFrames(t *testing.T) {
	n := StartNode(t, t.TempDir())
	for name, tc := range map[string]struct {
		send []byte
		code wire.Code
	}{
		"second hello":   {Hello().AppendTo(nil, 0), wire.CodeState},
		"server's frame": {wire.AppendEmpty(nil, wire.OpOK, 1), wire.CodeState},
		"raft":           {(&wire.Raft{Group: 1}).AppendTo(nil, 1), wire.CodeState},
		"flags":          {wire.Frame{Op: wire.OpPing, Flags: wire.FlagMore, Body: make([]byte, 8)}.AppendTo(nil), wire.CodeMalformed},
		"corr 0":         {(&wire.Metadata{}).AppendTo(nil, 0), wire.CodeState},
		"body":           {wire.Frame{Op: wire.OpFetch, Corr: 1, Body: []byte{1}}.AppendTo(nil), wire.CodeMalformed},
		"oversized":      {[]byte{0xff, 0xff, 0xff, 0xff}, wire.CodeTooLarge},
		"op 0":           {wire.Frame{Op: 0}.AppendTo(nil), wire.CodeMalformed},
	} {
		t.Run(name, func(t *testing.T) {
			p := Connect(t, n)
			p.Send(tc.send)
			p.RecvError(tc.code)
			p.RecvEnd()
		})
	}
}

func TestConnectionLimit(t *testing.T) {
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.MaxConnections = 2 })
	first, second := Connect(t, n), Connect(t, n)
	third := Dial(t, n)
	if e := third.RecvError(wire.CodeOverloaded); !e.Retriable() || e.Value != 2 {
		t.Errorf("%+v", e)
	}
	third.RecvEnd()
	for _, p := range []*WireClient{first, second} {
		p.Send(wire.Ping{}.AppendTo(nil, wire.OpPing, 1))
		p.Recv(wire.OpPong)
	}
}

// Unfinished frames are bounded for all connections together. The node refuses connections that have much of them, and not one that has
// little.
func TestPartialFramesAreBounded(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.InboundMemory = 2 << 20 })
	neighbour := Connect(t, n)
	big := wire.AppendPublish(nil, 1, make([]byte, wire.MaxBatch))
	part := big[:len(big)-1]
	var held []*WireClient
	refused := 0
	for range 4 {
		p := Connect(t, n)
		p.Send(part)
		held = append(held, p)
	}
	for _, p := range held {
		if f, err := p.ReadWithin(time.Second); err == nil {
			var e wire.Error
			if f.Op != wire.OpError || e.Decode(f.Body) != nil || e.Code != wire.CodeOverloaded || !e.Retriable() {
				t.Errorf("%s %+v", f.Op, e)
			}
			refused++
		}
		p.Conn.Close()
	}
	if refused < 2 || refused == 4 {
		t.Errorf("%d of 4 were refused, and two fit", refused)
	}
	neighbour.Fill(neighbour.StreamOf("a"), 0, Values("a", 3, "%d"))
}

// After an ERROR that ends a Corr nothing more comes on it, and its number may be used again.
func TestEndsCorrEndsIt(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	st := p.StreamOf("a")
	sub := p.Subscribe(wire.Subscribe{Filter: "a"})
	for name, frame := range map[string][]byte{
		"unknown op":  wire.Frame{Op: 200, Corr: sub}.AppendTo(nil),
		"version":     wire.Frame{Op: wire.OpCredit, Version: 2, Corr: sub}.AppendTo(nil),
		"CONSUMED":    (&wire.Consumed{Outcome: wire.OutcomeDone, Count: 1}).AppendTo(nil, sub),
		"PUBLISH":     wire.AppendPublish(nil, sub, Batch(t, 0, Message{Subject: "a", Key: "", Value: "v"})),
		"CLOSE":       wire.AppendEmpty(nil, wire.OpClose, sub),
		"UNSUBSCRIBE": wire.AppendEmpty(wire.AppendEmpty(nil, wire.OpUnsub, sub), wire.OpUnsub, sub), // answered by an OK and an ERROR
	} {
		p.Send(frame)
		f, err := p.Read()
		for ; err == nil && f.Op != wire.OpError; f, err = p.Read() {
		}
		var e wire.Error
		if err != nil || e.Decode(f.Body) != nil || e.Bits&wire.ErrorEndsCorr == 0 {
			t.Fatalf("%s: %s %v, %v", name, f.Op, &e, err)
		}
		p.Fill(st, 0, Values("a", 3, "%d")) // none of it is pushed, as fill would receive it
		p.Send((&wire.Subscribe{Filter: "a", Credit: 1 << 20, Start: wire.Start{From: wire.FromNext}}).AppendTo(nil, sub))
		if f := p.Recv(wire.OpOK); f.Corr != sub {
			t.Fatalf("%s: OK on %d, want %d", name, f.Corr, sub)
		}
	}
}

// A request on a Corr in use ends the connection, whatever else is wrong with the request. An answer to it would seem to end the open
// conversation.
func TestRequestOnACorrInUse(t *testing.T) {
	n := StartNode(t, t.TempDir())
	for name, frame := range map[string][]byte{
		"FETCH":    (&wire.Fetch{Stream: 1 << 40}).AppendTo(nil, 1),
		"OPEN":     (&wire.Open{Stream: 1 << 40}).AppendTo(nil, 1),
		"METADATA": (&wire.Metadata{Select: wire.SelectStream, Name: "none"}).AppendTo(nil, 1),
		"SUB":      (&wire.Subscribe{Filter: "a..b", Credit: 1}).AppendTo(nil, 1),
	} {
		t.Run(name, func(t *testing.T) {
			p := Connect(t, n)
			if sub := p.Subscribe(wire.Subscribe{Filter: "a"}); sub != 1 {
				t.Fatal(sub)
			}
			p.Send(frame)
			p.RecvError(wire.CodeState)
			p.RecvEnd()
		})
	}
}

// After an ERROR that ends the connection nothing comes. The ERROR arrives, whatever was in flight or waited to be read before it.
func TestNothingAfterTheLastError(t *testing.T) {
	n := StartNode(t, t.TempDir())
	writer := Connect(t, n)
	st := writer.StreamOf("a")
	large := Message{Subject: "a", Key: "", Value: strings.Repeat("v", 1<<19)}
	for range 24 { // more than the socket buffers of one connection hold
		writer.Fill(st, 0, []Message{large})
	}
	for range 5 {
		p := Connect(t, n)
		corr, _ := p.Open(st, wire.Open{})
		await := func(what string, ok func() bool) {
			for deadline := time.Now().Add(Patience); !ok(); runtime.Gosched() {
				if time.Now().After(deadline) {
					t.Fatal(what)
				}
			}
		}
		p.Send((&wire.Subscribe{Filter: "a", Credit: 64 << 20}).AppendTo(nil, p.Next()))
		await("nothing waits to be read", func() bool { return n.Outbound.Load() > native.FirstAhead })
		part, err := n.Replicas.Find(st.ID, 0)
		if err != nil {
			t.Fatal(err)
		}
		before := part.Raft.HighWatermark()
		out := wire.AppendPublish(nil, corr, Batch(t, 0, Message{Subject: "a", Key: "", Value: "in flight"}))
		p.Send(append(out, make([]byte, 64)...))
		await("the batch is not committed", func() bool { return part.Raft.HighWatermark() > before })
		writer.Fill(st, 0, []Message{{Subject: "a", Key: "", Value: "after it"}}) // the loop has had its turn since
		f, err := p.Read()
		for ; err == nil && f.Op != wire.OpError; f, err = p.Read() {
		}
		if err != nil {
			t.Fatalf("waiting for the ERROR: %v", err)
		}
		p.RecvEnd()
	}
}
