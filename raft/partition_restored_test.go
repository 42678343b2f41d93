package raft

import (
	"slices"
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft/internal/entryfmt"
	"github.com/tidewire/tidewire/storage"
)

// restoredRun is a run of n batches with two records each.
func restoredRun(tb testing.TB, base, ms uint64, batches int) wire.Run {
	run := wire.Run{Base: base, Epoch: 3, Time: ms}
	for range batches {
		var b wire.Builder
		b.Reset(nil, wire.MaxBatch)
		for range 2 {
			must(tb, b.Append("orders", []byte("key"), []byte("value"), nil, 5))
		}
		run.Batches = append(run.Batches, b.Finish(0, false)...)
	}
	return run
}

// read returns the offset and the time of each batch.
func (p *testPartition) read() (found [][2]uint64) {
	p.node.tb.Helper()
	r := p.Reader(p.LogStart())
	defer r.Close()
	for r.Position() < p.HighWatermark() {
		entries, err := r.Next(p.HighWatermark(), 1<<20)
		must(p.node.tb, err)
		for _, e := range entries {
			all, err := Descriptors(e)
			must(p.node.tb, err)
			for d := range all {
				found = append(found, [2]uint64{uint64(d.Offset), uint64(e.Time)})
			}
		}
	}
	return found
}

// TestRestore restores records with gaps, also at the start, in several calls of which some are repeated. Then it publishes, and restarts.
func TestRestore(t *testing.T) {
	node := newNode(t)
	node.open()
	p := node.partition().lead()
	const far = 1 << 33 // more offsets than one entry covers
	runs := []wire.Run{restoredRun(t, far, 100, 2), restoredRun(t, far+4, 100, 1), restoredRun(t, far+10, 200, 1)}
	call := func(runs []wire.Run, end, want storage.Offset) {
		t.Helper()
		got, err := p.Restore(t.Context(), runs, end)
		if must(t, err); got != want {
			t.Fatalf("the partition ends at %d, want %d", got, want)
		}
	}
	call(runs[:1], 0, far+4)
	call(runs[:1], far+4, far+4) // the answer was lost
	call(runs, far+20, far+20)
	must(t, p.DeleteBelow(far))
	if _, err := p.Restore(t.Context(), []wire.Run{restoredRun(t, far+20, 199, 1)}, 0); err == nil {
		t.Fatal("a time that goes back was accepted")
	}
	want := [][2]uint64{{far, 100}, {far + 2, 100}, {far + 4, 100}, {far + 10, 200}}
	if got := p.read(); !slices.Equal(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
	// An entry that comes late has no offsets: here one that leaves out offsets.
	_, err := p.Group().Propose(t.Context(), entryfmt.EncodeRestored(far+21, 2, 300, 1, restoredRun(t, 0, 0, 1).Batches)).Wait()
	must(t, err)
	for i := range uint64(3) {
		if pend := p.publish(&Pending{Producer: 9, Sequence: i, Count: 1}, batch(9, i, 100)); pend.Err != nil || uint64(pend.Offset) != far+20+i {
			t.Fatalf("published at %d: %v", pend.Offset, pend.Err)
		}
	}
	killed := node.copyKilled()
	p.Close()
	killed.open()
	p = killed.partition().lead()
	defer p.Close()
	if got := p.read(); len(got) != 7 || !slices.Equal(got[:4], want) || p.LogStart() != far || p.HighWatermark() != far+23 {
		t.Fatalf("after the restart %v, %d to %d", got, p.LogStart(), p.HighWatermark())
	}
	if pend := p.publish(&Pending{Producer: 9, Sequence: 3, Count: 1}, batch(9, 3, 100)); pend.Err != nil || pend.Offset != far+23 {
		t.Fatalf("published at %d: %v", pend.Offset, pend.Err)
	}
}
