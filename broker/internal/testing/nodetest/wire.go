package nodetest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/proto/wire"
)

// Alive checks that the node answers the peer.
func Alive(t *testing.T, p *WireClient) {
	t.Helper()
	p.Send(wire.Ping{Data: 7}.AppendTo(nil, wire.OpPing, 0))
	p.Recv(wire.OpPong)
}

// StartNode runs a node on a directory and a free port, and stops it when the test ends. The node treats the process as
// `tidewire server` does.
func StartNode(t testing.TB, dir string, change ...func(*env.Config)) *node.Node {
	t.Helper()
	log := zaptest.NewLogger(t, zaptest.Level(logLevel)).WithOptions(zap.Hooks(func(e zapcore.Entry) error {
		if strings.HasPrefix(e.Message, "panic ") { // the node recovers and clients retry, so only the log shows it
			t.Error(e.Message)
		}
		return nil
	}))
	cfg := env.Config{Address: "127.0.0.1:0", DataDir: dir, Dev: true, OwnsProcess: true, Logger: log}
	for _, f := range change {
		f(&cfg)
	}
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	n, err := TryStart(ctx, cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { StopNode(t, n) })
	return n
}

// TryStart starts a node that may refuse to start. The caller stops it.
func TryStart(ctx context.Context, cfg env.Config) (*node.Node, error) {
	cfg.OwnsProcess = cfg.OwnsProcess && host == sys.Host(sys.OS{}) // the simulator controls the garbage collector
	return node.Start(ctx, host, cfg, env.Version)
}

// StopNode stops a node, and reports an error to the test.
func StopNode(t testing.TB, n *node.Node) {
	t.Helper()
	if err := n.Stop(context.Background()); err != nil {
		t.Errorf("stop: %v", err)
	}
}

// WireClient is a client's side of a connection. It sends and receives one frame at a time.
type WireClient struct {
	T    testing.TB
	Conn net.Conn
	buf  []byte
	Corr uint32
}

// Patience bounds every wait. A test that reaches it has failed.
const Patience = time.Minute

// Dial connects to a node, without a handshake.
func Dial(t testing.TB, n *node.Node) *WireClient {
	t.Helper()
	conn, err := net.Dial("tcp", n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	setDeadline(t, conn, Patience)
	return &WireClient{T: t, Conn: conn, Corr: 0}
}

// setDeadline sets the deadline for the next wait at conn, so that a long test does not fail while it makes progress.
// Benchmarks have none.
func setDeadline(t testing.TB, conn net.Conn, timeout time.Duration) {
	if _, ok := t.(*testing.T); ok {
		_ = conn.SetDeadline(time.Now().Add(timeout))
	}
}

// Hello returns a client's HELLO without any feature.
func Hello() *wire.Hello {
	return &wire.Hello{
		MinVersion: 1,
		MaxVersion: 1,
		Role:       wire.RoleClient,
		FrameLimit: wire.DefaultFrameLimit,
		Client:     "test",
	}
}

// Connect dials and shakes hands.
func Connect(t testing.TB, n *node.Node) *WireClient {
	t.Helper()
	p := Dial(t, n)
	p.Send(Hello().AppendTo([]byte(wire.Magic), 0))
	f := p.Recv(wire.OpWelcome)
	var w wire.Welcome
	if err := w.Decode(f.Body); err != nil {
		t.Fatal(err)
	}
	return p
}

// Next returns a new correlation ID.
func (p *WireClient) Next() uint32 {
	p.Corr++
	return p.Corr
}

// Send writes encoded frames, or fails the test.
func (p *WireClient) Send(b []byte) {
	p.T.Helper()
	setDeadline(p.T, p.Conn, Patience)
	if _, err := p.Conn.Write(b); err != nil {
		p.T.Fatal(err)
	}
}

// Read returns the next frame, or the error that ended the connection.
func (p *WireClient) Read() (wire.Frame, error) { return p.ReadWithin(Patience) }

// ReadWithin returns the next frame, and waits for at most timeout.
func (p *WireClient) ReadWithin(timeout time.Duration) (wire.Frame, error) {
	setDeadline(p.T, p.Conn, timeout)
	for {
		f, n, err := wire.Decode(p.buf, wire.MaxFrameLimit)
		if err == nil {
			f.Body = append([]byte(nil), f.Body...)
			p.buf = p.buf[n:]
			return f, nil
		}
		if !errors.Is(err, wire.ErrShort) {
			return f, err
		}
		b := make([]byte, 64<<10)
		n, err = p.Conn.Read(b)
		if err != nil {
			return f, err
		}
		p.buf = append(p.buf, b[:n]...)
	}
}

// Recv expects a frame with this op.
func (p *WireClient) Recv(op wire.Op) wire.Frame {
	p.T.Helper()
	f, err := p.Read()
	if err != nil {
		p.T.Fatalf("waiting for %s: %v", op, err)
	}
	if f.Op != op {
		extra := ""
		if f.Op == wire.OpError {
			var e wire.Error
			_ = e.Decode(f.Body)
			extra = fmt.Sprintf(" (%v)", &e)
		}
		p.T.Fatalf("got %s%s, want %s", f.Op, extra, op)
	}
	return f
}

// RecvError expects an ERROR with this code.
func (p *WireClient) RecvError(code wire.Code) wire.Error {
	p.T.Helper()
	f := p.Recv(wire.OpError)
	var e wire.Error
	if err := e.Decode(f.Body); err != nil {
		p.T.Fatal(err)
	}
	if e.Code != code {
		p.T.Fatalf("got error %v, want %s", &e, code)
	}
	if e.Message == "" {
		p.T.Errorf("error %s has no message", code)
	}
	return e
}

// RecvEnd expects the connection to end.
func (p *WireClient) RecvEnd() {
	p.T.Helper()
	if f, err := p.Read(); !errors.Is(err, io.EOF) {
		p.T.Fatalf("got %s, %v; want the end of the connection", f.Op, err)
	}
}

// StreamOf returns the stream of a subject, and creates it if necessary.
func (p *WireClient) StreamOf(subject string) wire.StreamInfo {
	p.T.Helper()
	p.Send((&wire.Metadata{Select: wire.SelectSubject, Name: subject, Create: true}).AppendTo(nil, p.Next()))
	return p.Topology().Streams[0]
}

// Topology expects a TOPOLOGY frame, and decodes it.
func (p *WireClient) Topology() wire.Topology {
	p.T.Helper()
	var t wire.Topology
	if err := t.Decode(p.Recv(wire.OpTopology).Body); err != nil {
		p.T.Fatal(err)
	}
	return t
}

// Create creates a stream.
func (p *WireClient) Create(c wire.CreateStream) wire.StreamInfo {
	p.T.Helper()
	p.Send(c.AppendTo(nil, p.Next()))
	return p.Topology().Streams[0]
}

// Open opens a producer in a partition and returns its Corr.
func (p *WireClient) Open(st wire.StreamInfo, o wire.Open) (corr uint32, opened wire.Opened) {
	p.T.Helper()
	o.Stream = st.ID
	o.MapVersion = st.MapVersion
	corr = p.Next()
	p.Send(o.AppendTo(nil, corr))
	if err := opened.Decode(p.Recv(wire.OpOpened).Body); err != nil {
		p.T.Fatal(err)
	}
	return corr, opened
}

// Message is a record for a batch.
type Message struct{ Subject, Key, Value string }

// Batch makes an uncompressed batch.
func Batch(t testing.TB, sequence uint64, messages ...Message) []byte {
	t.Helper()
	return Encode(t, sequence, false, messages...)
}

// Encode makes a batch, compressed if zstd is true.
func Encode(t testing.TB, sequence uint64, zstd bool, messages ...Message) []byte {
	t.Helper()
	var b wire.Builder
	b.Reset(nil, wire.MaxBatch)
	for _, m := range messages {
		if err := b.Append(m.Subject, []byte(m.Key), []byte(m.Value), nil, 1_700_000_000_000); err != nil {
			t.Fatal(err)
		}
	}
	return b.Finish(sequence, zstd)
}

// Values returns n messages for a subject. The value of each is its number, formatted with format.
func Values(subject string, n int, format string) (out []Message) {
	for i := range n {
		out = append(out, Message{Subject: subject, Key: "", Value: fmt.Sprintf(format, i)})
	}
	return out
}

// Acks waits until the producer's records up to until are acknowledged. It checks that the ranges come in order from
// next, and without gaps. It returns the ACKs.
func (p *WireClient) Acks(corr uint32, next, until uint64) (out []wire.Ack) {
	p.T.Helper()
	for next < until {
		f := p.Recv(wire.OpAck)
		var a wire.Ack
		if err := a.Decode(f.Body); err != nil || f.Corr != corr {
			p.T.Fatalf("ack on %d: %v", f.Corr, err)
		}
		if a.Sequence != next || a.Count == 0 || a.Quorum != 1 || a.Voters != 1 {
			p.T.Fatalf("ack %+v, want sequence %d on 1 of 1", a, next)
		}
		next += a.Count
		out = append(out, a)
	}
	return out
}

// Delivered is a record that a reader has received.
type Delivered struct {
	Offset         uint64
	Subject, Value string
}

// Records decodes a RECORDS body, and checks every CRC.
func Records(t testing.TB, f wire.Frame) (h wire.RecordsHeader, out []Delivered) {
	t.Helper()
	runs, err := h.Decode(f.Body)
	if err != nil {
		t.Fatal(err)
	}
	for len(runs) > 0 {
		var run wire.Run
		run, runs, err = wire.NextRun(runs)
		if err != nil {
			t.Fatal(err)
		}
		base := run.Base
		for rest := run.Batches; len(rest) > 0; {
			b, err := wire.ParseBatch(rest)
			if err != nil {
				t.Fatal(err)
			}
			if err := b.Verify(); err != nil {
				t.Fatal(err)
			}
			raw, err := b.Raw(nil)
			if err != nil {
				t.Fatal(err)
			}
			it := b.Iterate(raw)
			for rec := (wire.Record{}); it.Next(&rec); {
				out = append(out, Delivered{
					Offset:  base + uint64(rec.OffsetDelta),
					Subject: string(rec.Subject),
					Value:   string(rec.Value),
				})
			}
			if it.Err() != nil {
				t.Fatal(it.Err())
			}
			base += uint64(b.Span)
			rest = rest[len(b.Bytes):]
		}
	}
	return h, out
}

// Receive reads pushed RECORDS of a subscription until n records have come, and gives the credit back.
func (p *WireClient) Receive(corr uint32, n int) (out []Delivered) {
	p.T.Helper()
	for len(out) < n {
		f := p.Recv(wire.OpRecords)
		if f.Corr != corr {
			p.T.Fatalf("RECORDS on %d, want %d", f.Corr, corr)
		}
		_, got := Records(p.T, f)
		out = append(out, got...)
		p.Send(wire.Credit{Bytes: uint64(len(f.Body) + wire.HeaderBytes)}.AppendTo(nil, corr))
	}
	return out
}

// Subscribe opens a subscription, with a default credit if q has none, and returns its Corr.
func (p *WireClient) Subscribe(q wire.Subscribe) uint32 {
	p.T.Helper()
	if q.Credit == 0 {
		q.Credit = 1 << 20
	}
	corr := p.Next()
	p.Send(q.AppendTo(nil, corr))
	if f := p.Recv(wire.OpOK); f.Corr != corr {
		p.T.Fatalf("OK on %d, want %d", f.Corr, corr)
	}
	return corr
}

// Refused starts a node that must not start, and returns the error.
func Refused(t *testing.T, cfg env.Config) error {
	t.Helper()
	n, err := TryStart(context.Background(), cfg)
	if err == nil {
		StopNode(t, n)
		t.Fatal("it started")
	}
	return err
}
