package replica_test

import (
	"testing"

	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
)

// Recent batches are read without an allocation. An offset without a record is another answer than a deleted one.
func TestReader(t *testing.T) {
	n := StartNode(t, t.TempDir())
	st := CreateOn(t, n, catalog.StreamSpec{Name: "orders"})
	Publish(t, n, st, Values("orders", 4, "%d")...)
	p := ReplicaOn(t, n, st)
	r := p.Reader(0)
	defer r.Close()
	var batches uint64
	allocations := testing.AllocsPerRun(1000, func() {
		r.Seek(0)
		batches = 0
		chunk, _ := r.NextHot(p.High(), replica.ChunkBytes)
		for run := range chunk.Runs {
			batches += run.BatchCount
		}
	})
	if allocations != 0 || batches != 4 {
		t.Errorf("%d batches with %v allocations", batches, allocations)
	}

	DeleteBelow(t, n, st.ID, 2)
	_, err := p.Record(1, 0)
	if gap := replica.AsReadError(err); gap.Why != replica.Deleted || gap.End != 2 {
		t.Errorf("offset 1: %v", err)
	}
	if rec, err := p.Record(2, 0); err != nil || string(rec.Value) != "2" {
		t.Errorf("offset 2: %v, %v", rec, err)
	}
	if rec, err := p.Record(4, 0); err != nil || rec != nil {
		t.Errorf("offset 4: %v, %v", rec, err)
	}
}
