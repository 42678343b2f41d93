package nodetest

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"go.uber.org/zap/zapcore"

	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/proto/wire"
)

// Diary publishes records of several people for tests of erasure. Stays has the values that must remain after the
// records of alice are erased.
type Diary struct {
	number int
	Stays  []string
}

// Secret is in the value of each record of alice.
const Secret = "SECRET-of-alice"

// Publish publishes batches of 10 records, every other one compressed. The third record of each is alice's.
func (d *Diary) Publish(p *WireClient, st wire.StreamInfo, batches int) {
	p.T.Helper()
	corr, _ := p.Open(st, wire.Open{})
	for sequence := range batches {
		var all []Message
		for i := range 10 {
			d.number++
			who := fmt.Sprint("person-", i)
			m := Message{
				Subject: "users." + who,
				Key:     who,
				Value:   fmt.Sprintf("%d %s", d.number, strings.Repeat("diary ", 60)),
			}
			if i == 2 {
				m = Message{Subject: "users.alice", Key: "alice", Value: fmt.Sprintf("%s %d", Secret, d.number)}
			} else {
				d.Stays = append(d.Stays, m.Value)
			}
			all = append(all, m)
		}
		p.Send(wire.AppendPublish(nil, corr, Encode(p.T, uint64(sequence*10), sequence%2 == 0, all...)))
		var a wire.Ack
		if err := a.Decode(p.Recv(wire.OpAck).Body); err != nil {
			p.T.Fatal(err)
		}
	}
	p.Send(wire.AppendEmpty(nil, wire.OpClose, corr))
	p.Recv(wire.OpOK)
}

// Erased waits until the leader of a stream's first partition has ended all erasures. A follower may not even know of
// them yet.
func Erased(t *testing.T, stream uint64, nodes ...*node.Node) {
	t.Helper()
	Eventually(t, "the end of the erasure", func() bool {
		return slices.ContainsFunc(nodes, func(n *node.Node) bool {
			p := n.Replicas.Partitions.All()[replica.Key{Stream: stream, Number: 0}]
			return p != nil && p.Raft.IsLeader() && !p.Erasures.Unfinished()
		})
	})
}

// Gate is a zapcore.Core that lets a test hold up a node. While the gate is shut, every goroutine that logs about its
// stream waits.
type Gate struct {
	zapcore.LevelEnabler
	stream string
	marked bool // the logger has the name of the stream
	*barrier
}

type barrier struct {
	mu      sync.Mutex
	open    chan struct{} // closed while the gate is open
	Waiting chan struct{} // one item for each call that came while the gate was shut
}

// NewGate returns an open gate for a stream.
func NewGate(stream string) Gate {
	open := make(chan struct{})
	close(open)
	return Gate{
		LevelEnabler: zapcore.DebugLevel,
		stream:       stream,
		barrier:      &barrier{open: open, Waiting: make(chan struct{}, 1024)},
	}
}

// Shut shuts the gate. The function that it returns opens the gate, once.
func (b *barrier) Shut() (open func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	ch := make(chan struct{})
	b.open = ch
	return sync.OnceFunc(func() { close(ch) })
}

func (b *barrier) pass() {
	b.mu.Lock()
	open := b.open
	b.mu.Unlock()
	select {
	case <-open:
	default:
		b.Waiting <- struct{}{}
		<-open
	}
}

// With implements zapcore.Core.
func (g Gate) With(fields []zapcore.Field) zapcore.Core {
	for _, f := range fields {
		if f.Key == "stream" && f.String == g.stream {
			g.marked = true
			g.pass()
		}
	}
	return g
}

// Check implements zapcore.Core.
func (g Gate) Check(e zapcore.Entry, c *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	return c.AddCore(e, g)
}

// Write implements zapcore.Core.
func (g Gate) Write(zapcore.Entry, []zapcore.Field) error {
	if g.marked {
		g.pass()
	}
	return nil
}

// Sync implements zapcore.Core.
func (g Gate) Sync() error { return nil }
