package engine_test

import (
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// Unlike a stream from a backup, a mirror takes times that go back, and runs its retention.
func TestMirrorKeepsTimeAndRetention(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	st := CreateOn(t, n, catalog.StreamSpec{Name: "a", Mirror: &catalog.Mirror{Source: "there"}, Retention: wire.Retention{MaxAge: time.Hour}})
	for i, stored := range []uint64{6000, 5000} {
		run := wire.Run{Base: uint64(i), Time: stored, Batches: Batch(t, 0, Message{Subject: "a", Value: "v"})}
		if _, err := Operator(n).Restore(t.Context(), api.Restore{Stream: st.ID, Runs: run.AppendTo(nil)}); err != nil {
			t.Fatal(err)
		}
	}
	if last := ReplicaOn(t, n, st).Raft.LastTime(); last != 6000 {
		t.Errorf("the last time is %d", last)
	}
	p := Connect(t, n)
	Eventually(t, "retention has deleted the records", func() bool {
		n.Jobs.Retain(time.Now(), true)
		return p.StreamOf("a").Partitions[0].Start == 2
	})
}
