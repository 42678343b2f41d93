package raft

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"testing"

	"github.com/tidewire/tidewire/storage"
)

// fill publishes batches of 3,000 bytes, and waits until every replica has applied them. They need several segments.
func (t *trio) fill(count uint64) {
	t.tb.Helper()
	leader := t.leader()
	for i := range count {
		must(t.tb, leader.publish(&Pending{Producer: 7, Sequence: i, Count: 1}, batch(7, i, 3000)).Err)
	}
	for id, p := range t.replicas {
		eventually(t.tb, "the records of "+string(id), func() bool { return p.Group().Applied() >= leader.Log().Bounds().Last })
	}
}

// repair repairs everything that is damaged in a replica. It returns what is left, and whether that is lost.
func (p *testPartition) repair() (left []*storage.CorruptError, lost bool) {
	p.node.tb.Helper()
	damage, err := p.Log().Verify()
	must(p.node.tb, err)
	for _, c := range damage {
		done, err := p.Group().Repair(p.node.tb.Context(), c, nil)
		must(p.node.tb, err)
		lost = lost || done.Lost
	}
	left, err = p.Log().Verify()
	must(p.node.tb, err)
	return left, lost
}

// wantSame compares the committed entries of all replicas.
func (t *trio) wantSame() {
	t.tb.Helper()
	first := t.replicas["1.1"]
	for i := storage.Index(1); i <= first.Group().Applied(); i++ {
		want, err := first.Log().Entry(i)
		must(t.tb, err)
		for id, p := range t.replicas {
			got, err := p.Log().Entry(i)
			must(t.tb, err)
			if !bytes.Equal(got.Payload, want.Payload) || fmt.Sprint(got) != fmt.Sprint(want) {
				t.tb.Fatalf("entry %d of %s differs", i, id)
			}
		}
	}
}

// Damage goes as long as one replica has a good copy. What is damaged on all stays, and is reported.
func TestRepairFromOtherReplicas(t *testing.T) {
	g := newTrio(t, lasting, smallSegments)
	g.fill(40)
	harm := func(id ServerID, sequences ...uint64) {
		for _, s := range sequences {
			g.replicas[id].node.damage(batch(7, s, 3000), batch(7, s, 3000))
		}
	}
	harm("1.1", 2, 5, 6, 7, 20)
	harm("2.1", 2, 4, 5)
	harm("3.1", 7, 12)
	for id, p := range g.replicas {
		if left, lost := p.repair(); len(left) > 0 || lost {
			t.Errorf("%s still has damage: %v", id, left)
		}
	}
	g.wantSame()

	for _, id := range trioIDs {
		harm(id, 9)
	}
	harm("2.1", 10, 11)
	left, lost := g.replicas["2.1"].repair()
	if len(left) != 1 || left[0].Start != 9 || left[0].End != 10 || !lost {
		t.Errorf("lost is %v, and %v is left", lost, left)
	}
}

// Replicas that do not answer may have a good copy.
func TestRepairWaitsForReplicas(t *testing.T) {
	g := newTrio(t, lasting, smallSegments)
	g.fill(20)
	p := g.replicas["2.1"]
	p.node.damage(batch(7, 3, 3000), batch(7, 3, 3000))
	g.replicas["1.1"].node.damage(batch(7, 3, 3000), batch(7, 3, 3000))
	g.net.isolate("3.1", true)
	if left, lost := p.repair(); len(left) != 1 || lost {
		t.Errorf("lost is %v, and %v is left", lost, left)
	}
	g.net.isolate("3.1", false)
	if left, lost := p.repair(); len(left) != 0 || lost {
		t.Errorf("lost is %v, and %v is left", lost, left)
	}
}

// A replica that has settled its entries gets the records again by offset, as the others may have settled theirs too.
func TestRepairRecords(t *testing.T) {
	g := newTrio(t, lasting, smallSegments)
	leader := g.leader()
	k := &keyed{newest: make(map[string]storage.Offset)}
	k.publish(leader, 60)
	for id, p := range g.replicas {
		eventually(t, "the records of "+string(id), func() bool { return p.HighWatermark() == leader.HighWatermark() })
		eventually(t, "the entries are settled", func() bool {
			settled, err := p.SettleBelow(p.HighWatermark(), false)
			return err == nil && settled
		})
	}
	want, newest := leader.records()
	for _, p := range g.replicas {
		segment := p.Log().Settled()[0]
		name := filepath.Join(p.node.dir, "partitions", "1", fmt.Sprintf("%020d.seg", segment.ID))
		b, err := os.ReadFile(name)
		must(t, err)
		b[5000] ^= 1
		must(t, os.WriteFile(name, b, 0o600))
		if damage, err := p.Log().Verify(); err != nil || len(damage) != 1 {
			t.Fatalf("%v, %v", damage, err)
		}
		must(t, p.RepairRecords(t.Context(), segment, nil))
		if got, latest := p.records(); got != want || !maps.Equal(latest, newest) {
			t.Errorf("%s has %d records, want %d", p.id(), got, want)
		}
	}
}
