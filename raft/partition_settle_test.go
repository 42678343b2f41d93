package raft

import (
	"bytes"
	"fmt"
	"maps"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// keyed publishes records of a producer, with few keys, and remembers the offset of each key's newest record.
type keyed struct {
	next   uint64
	newest map[string]storage.Offset
}

func (k *keyed) publish(p *testPartition, batches int) {
	p.node.tb.Helper()
	for range batches {
		var b wire.Builder
		b.Reset(nil, wire.MaxBatch)
		const records = 5
		for i := range records {
			key := fmt.Sprintf("key-%d", (k.next*7+uint64(i))%23)
			must(p.node.tb, b.Append("kv.a", []byte(key), bytes.Repeat([]byte{byte(i)}, 300), nil, 1_700_000_000_000))
		}
		pend := &Pending{Producer: 7, Sequence: k.next, Count: records}
		if must(p.node.tb, p.publish(pend, b.Finish(k.next, k.next%2 == 0)).Err); uint64(pend.Offset) != k.next {
			p.node.tb.Fatalf("sequence %d has offset %d", k.next, pend.Offset)
		}
		for i := range uint64(records) {
			k.newest[fmt.Sprintf("key-%d", (k.next*7+i)%23)] = storage.Offset(k.next + i)
		}
		k.next += records
	}
}

// records reads all records of a partition. It returns their number, and the newest offset of each key.
func (p *testPartition) records() (n int, newest map[string]storage.Offset) {
	p.node.tb.Helper()
	newest = make(map[string]storage.Offset)
	r := p.Reader(0)
	defer r.Close()
	for r.Position() < p.HighWatermark() {
		entries, err := r.Next(p.HighWatermark(), 1<<20)
		must(p.node.tb, err)
		for _, e := range entries {
			thin := Thinning{Keep: func(o storage.Offset, rec *wire.Record) bool {
				if o < newest[string(rec.Key)] {
					p.node.tb.Errorf("offset %d comes after %d", o, newest[string(rec.Key)])
				}
				newest[string(rec.Key)] = o
				n++
				return true
			}}
			must(p.node.tb, thin.Thin(e, func(part storage.Entry, _ uint32) error {
				_, err := Descriptors(part)
				return err
			}))
		}
	}
	return n, newest
}

// compact settles and rewrites as much as possible. It keeps the newest record of each key.
func (k *keyed) compact(p *testPartition) {
	p.node.tb.Helper()
	must(p.node.tb, p.Settle(time.Hour, nil))
	all := p.Log().Settled()
	if len(all) == 0 {
		p.node.tb.Fatalf("nothing is settled: %+v", p.Log().Bounds())
	}
	_, err := p.Rewrite(all, Thinning{Keep: func(o storage.Offset, r *wire.Record) bool { return k.newest[string(r.Key)] == o }}, nil)
	must(p.node.tb, err)
}

func smallSegments(c *storage.Config) { c.SegmentBytes, c.HotBytes = 32<<10, -1 }

// A follower that lacks settled entries fetches what is left of their records. Then it has the same records and the same producer table as
// the leader, and can lead. The same holds for a new replica.
func TestFollowerFetchesSettledRecords(t *testing.T) {
	g := newTrio(t, lasting, smallSegments)
	k := &keyed{newest: make(map[string]storage.Offset)}
	leader := g.leader()
	k.publish(leader, 60)
	away := ServerID("3.1")
	if leader.id() == away {
		away = "2.1"
	}
	follower := g.replicas[away]
	eventually(t, "the follower", func() bool { return follower.HighWatermark() == leader.HighWatermark() })
	g.net.isolate(away, true)
	k.publish(leader, 300)
	k.compact(leader)
	if b := leader.Log().Bounds(); b.First <= follower.Log().Bounds().Last+1 {
		t.Fatalf("the leader still has the entries that the follower needs: %+v", b)
	}
	n, newest := leader.records()
	if !maps.Equal(newest, k.newest) || n >= int(k.next)/2 {
		t.Fatalf("the leader has %d of %d records, newest %v, want %v", n, k.next, newest, k.newest)
	}

	g.net.isolate(away, false)
	same := func(p *testPartition) {
		t.Helper()
		eventually(t, string(p.id()), func() bool {
			return p.HighWatermark() == leader.HighWatermark() && p.Group().Applied() == leader.Group().Applied()
		})
		if _, newest := p.records(); !maps.Equal(newest, k.newest) {
			t.Errorf("%s has %v, want %v", p.id(), newest, k.newest)
		}
		p.mu.Lock()
		leader.mu.Lock()
		if !bytes.Equal(p.state.encode(), leader.state.encode()) {
			t.Errorf("%s has another state", p.id())
		}
		leader.mu.Unlock()
		p.mu.Unlock()
	}
	leader = g.leader()
	k.publish(leader, 5)
	same(follower)
	if b := follower.Log().Bounds(); b.Start != 0 || b.Settled == 0 {
		t.Errorf("the follower's log is %+v", b)
	}

	must(t, leader.Group().Transfer(t.Context(), away))
	leader = g.replicas[away].lead()
	k.publish(leader, 100)
	k.compact(leader)
	for _, p := range g.replicas {
		if p != leader {
			same(p)
		}
	}

	// A replica that begins with nothing.
	node := newNode(t)
	node.config = smallSegments
	node.open()
	voters := append([]ServerID{"4.1"}, trioIDs...)
	fourth := node.partition(func(c *PartitionConfig) { c.Server, c.Join, c.Peers = "4.1", true, g.net.peers("4.1") })
	g.net.join("4.1", fourth.Group())
	g.replicas["4.1"] = fourth
	eventually(t, "the fourth voter", func() bool {
		settled, err := g.leader().Group().Reconcile(t.Context(), voters, nil)
		return err == nil && settled
	})
	leader = g.leader()
	k.publish(leader, 5)
	same(fourth)
	if got, _ := fourth.records(); got >= int(k.next)/2 {
		t.Errorf("the new replica fetched %d of %d records", got, k.next)
	}
}

func TestAFullFollowerFetchesRecordsOnlyWithRoom(t *testing.T) {
	var room atomic.Bool
	g := newTrio(t, func(id ServerID, c *PartitionConfig) {
		lasting(id, c)
		c.CommitTimeout, c.Full, c.Room = 50*time.Millisecond, func() bool { return id == "3.1" }, func(int64) bool { return room.Load() }
	})
	leader, full := g.leader(), g.replicas["3.1"]
	must(t, full.Group().ConfirmProposals(t.Context()))
	g.net.isolate("3.1", true)
	(&keyed{newest: make(map[string]storage.Offset)}).publish(leader, 1)
	eventually(t, "settled records", func() bool { done, _ := leader.SettleBelow(5, false); return done })
	g.net.isolate("3.1", false)
	eventually(t, "the refusal", full.Group().RefusesRecords)
	if high := full.HighWatermark(); high != 0 {
		t.Fatalf("the full follower has fetched %d records", high)
	}
	room.Store(true)
	eventually(t, "the records", func() bool { return full.HighWatermark() == 5 })
}

func TestTheLeaderDoesNotWaitForAFullFollower(t *testing.T) {
	g := newTrio(t, func(id ServerID, c *PartitionConfig) {
		lasting(id, c)
		c.Full = func() bool { return id == "3.1" }
	})
	leader := g.leader()
	must(t, g.replicas["3.1"].Group().ConfirmProposals(t.Context()))
	(&keyed{newest: make(map[string]storage.Offset)}).publish(leader, 1)
	eventually(t, "settled records", func() bool { done, _ := leader.SettleBelow(5, true); return done })
}
