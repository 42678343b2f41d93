package nats_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	gonats "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"go.uber.org/zap"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/nodetest"
	"github.com/tidewire/tidewire/broker/nats"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// ownNode is the Node of another program. It has one stream, and only the released methods.
type ownNode struct {
	nats.Node
	log    *ownLog
	server *nats.Server
}

func (*ownNode) Limits() nats.Limits {
	return nats.Limits{Handshake: time.Hour, Idle: time.Hour, Frame: time.Hour, Slow: time.Hour, Settle: time.Hour}
}
func (*ownNode) Unsent(int64) int64                     { return 1 << 20 }
func (*ownNode) Unserved(int64) bool                    { return true }
func (*ownNode) Secure() bool                           { return false }
func (*ownNode) Rights(auth.Identity) nats.Rights       { return nil }
func (*ownNode) Valid(*auth.Identity) (any, error)      { return nil, nil }
func (*ownNode) Leader(uint64) (string, bool)           { return "", true }
func (n *ownNode) Catalog() *cluster.State              { return n.log.catalog.State() }
func (n *ownNode) Log(uint64, uint32) (nats.Log, error) { return n.log, nil }

func (n *ownNode) UpdateStream(ctx context.Context, name string, u cluster.StreamUpdate) (*cluster.Stream, error) {
	return n.log.catalog.UpdateStream(ctx, name, u)
}

func (n *ownNode) InProcessConn() (net.Conn, error) {
	mine, its := net.Pipe()
	go n.server.Serve(its, auth.Identity{}, nil)
	return mine, nil
}

// ownLog has three records, and room for one consumer.
type ownLog struct {
	nats.Log
	catalog          *cluster.Catalog
	start, id, floor atomic.Uint64
	slow             sync.Mutex // readers of the first record wait for it
}

func (l *ownLog) Stream() *cluster.Stream         { return l.catalog.State().Stream("s") }
func (*ownLog) Gone() bool                        { return false }
func (*ownLog) Leads() bool                       { return true }
func (*ownLog) Follow(func()) func()              { return func() {} }
func (l *ownLog) Bounds() (uint64, uint64, int64) { return l.start.Load(), 3, 1 << 30 }
func (l *ownLog) Reader(from uint64) nats.Reader  { return &ownReader{l, from} }
func (l *ownLog) DeleteBelow(offset uint64) error { l.start.Store(offset); return nil }

func (*ownLog) At(offset uint64, visit func(*nats.Record)) (bool, error) {
	visit(&nats.Record{Record: &wire.Record{Subject: []byte("s"), Value: fmt.Append(nil, offset)}, Offset: offset})
	return true, nil
}

func (l *ownLog) Consumer(name string) (nats.ConsumerState, bool) {
	return nats.ConsumerState{ID: l.id.Load(), From: l.floor.Load(), To: l.floor.Load()}, l.id.Load() != 0 && name == "s.c"
}

func (l *ownLog) KeepConsumer(string, uint64, wire.ConsumerConfig) (uint64, error) {
	return l.id.Add(1), nil
}

func (l *ownLog) Finish(_ string, _, floor uint64, _ []uint64) error {
	l.floor.Store(floor)
	return nil
}

type ownReader struct {
	log  *ownLog
	next uint64
}

func (r *ownReader) Seek(offset uint64) { r.next = offset }
func (*ownReader) Leave()               {}
func (*ownReader) Close()               {}

func (r *ownReader) Next(visit func(*nats.Record)) (next uint64, err error) {
	for ; r.next < 3; r.next++ {
		if r.next == 0 {
			r.log.slow.Lock()
			defer r.log.slow.Unlock()
		}
		_, err = r.log.At(r.next, visit)
	}
	return r.next, err
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func newNode(t *testing.T) *ownNode {
	other := nodetest.StartNode(t, t.TempDir()) // lends its catalog
	nodetest.CreateOn(t, other, cluster.StreamSpec{Name: "s"})
	return &ownNode{log: &ownLog{catalog: other.Catalog}}
}

// start starts a server, and connects a client.
func (n *ownNode) start() *gonats.Conn {
	n.server = nats.New(n, "own", zap.NewNop())
	return must(gonats.Connect("", gonats.InProcessServer(n), gonats.Timeout(nodetest.Patience), gonats.NoReconnect()))
}

// A program with its own Node serves a durable consumer across a restart, and purges.
func TestOwnNode(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), nodetest.Patience)
	defer cancel()
	n := newNode(t)
	for round := range uint64(2) {
		c := n.start()
		s := must(must(jetstream.New(c)).Stream(ctx, "s"))
		if info := s.CachedInfo(); info.State.Msgs != 3-round || info.State.Consumers != int(round) || info.Cluster.Leader != "own" {
			t.Errorf("round %d: the stream has %+v", round, info)
		}
		m := must(must(s.CreateOrUpdateConsumer(ctx, jetstream.ConsumerConfig{Durable: "c"})).Next())
		if err := m.DoubleAck(ctx); err != nil || string(m.Data()) != fmt.Sprint(round) || n.log.floor.Load() != round+1 {
			t.Errorf("round %d: got %q, and stored the floor %d: %v", round, m.Data(), n.log.floor.Load(), err)
		}
		if err := s.DeleteMsg(ctx, 3); err == nil || !strings.Contains(err.Error(), "not permitted") {
			t.Errorf("a delete: %v", err)
		}
		must(0, s.Purge(ctx, jetstream.WithPurgeSequence(2)))
		c.Close()
		n.server.Close(ctx)
	}
}

// Consumers that wait for old records do not hold up one at the end, even on the same connection.
func TestSlowStartHoldsUpNoOther(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), nodetest.Patience)
	defer cancel()
	n := newNode(t)
	must(must(jetstream.New(n.start())).CreateConsumer(ctx, "s", jetstream.ConsumerConfig{Durable: "c"}))
	n.server.Close(ctx)

	n.log.slow.Lock()
	c := n.start()
	defer n.server.Close(ctx)
	release := sync.OnceFunc(n.log.slow.Unlock)
	defer release()
	behind := must(c.SubscribeSync(c.NewInbox()))
	must(0, c.Publish("$JS.ACK.s.c.1.1.1.0.2", nil))
	must(0, c.PublishRequest("$JS.API.CONSUMER.MSG.NEXT.s.c", behind.Subject, nil))
	must(0, c.PublishRequest("$JS.API.CONSUMER.CREATE.s.all", c.NewInbox(), []byte(`{"config":{"name":"all"}}`)))
	last := must(must(jetstream.New(c)).CreateConsumer(ctx, "s", jetstream.ConsumerConfig{DeliverPolicy: jetstream.DeliverLastPolicy}))
	if got := must(last.Next()).Data(); string(got) != "2" {
		t.Errorf("the consumer at the end gets %q", got)
	}
	release()
	if got := must(behind.NextMsgWithContext(ctx)).Data; string(got) != "1" {
		t.Errorf("after the ack of the first record, the other consumer gets %q", got)
	}
}
