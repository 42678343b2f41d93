package nats_test

import (
	"context"
	"fmt"
	"net"
	"strings"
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
}

func (l *ownLog) Stream() *cluster.Stream         { return l.catalog.State().Stream("s") }
func (*ownLog) Gone() bool                        { return false }
func (*ownLog) Leads() bool                       { return true }
func (*ownLog) Follow(func()) func()              { return func() {} }
func (l *ownLog) Bounds() (uint64, uint64, int64) { return l.start.Load(), 3, 100 }
func (l *ownLog) Reader(from uint64) nats.Reader  { return &ownReader{l, from} }
func (l *ownLog) DeleteBelow(offset uint64) error { l.start.Store(offset); return nil }

func (*ownLog) At(offset uint64, visit func(*nats.Record)) (bool, error) {
	visit(&nats.Record{Record: &wire.Record{Subject: []byte("s"), Value: fmt.Append(nil, offset)}, Offset: offset})
	return true, nil
}

func (l *ownLog) Consumer(string) (nats.ConsumerState, bool) {
	return nats.ConsumerState{ID: l.id.Load(), From: l.floor.Load(), To: l.floor.Load()}, l.id.Load() != 0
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

// A program with its own Node serves a durable consumer across a restart, and purges.
func TestOwnNode(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), nodetest.Patience)
	defer cancel()
	other := nodetest.StartNode(t, t.TempDir()) // lends its catalog
	nodetest.CreateOn(t, other, cluster.StreamSpec{Name: "s"})
	n := &ownNode{log: &ownLog{catalog: other.Catalog}}
	for round := range uint64(2) {
		n.server = nats.New(n, "own", zap.NewNop())
		c := must(gonats.Connect("", gonats.InProcessServer(n), gonats.Timeout(nodetest.Patience)))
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
