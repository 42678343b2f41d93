package catalog

import (
	"fmt"
	"testing"

	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/proto/wire"
)

// A partition tells by Since which deleted records an unmoved consumer has lost.
func TestConsumersKnowSinceWhenTheyRead(t *testing.T) {
	c := upgradedNode(t)
	must := func(_ *Stream, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	const a, b, z = 1, 2, 3
	for _, name := range []string{"a", "b", "z"} {
		must(c.CreateStream(t.Context(), StreamSpec{Name: name}))
	}
	put := func(next *definitions.Consumer, filters ...string) {
		t.Helper()
		next.Config = wire.ConsumerConfig{Kind: wire.KindPositions, Filters: filters}
		edit := c.State().Consumers.Edit("n", next)
		must(nil, c.ChangeConsumers(t.Context(), &definitions.Change{Edits: []definitions.Edit{edit}}))
	}
	first := func() *definitions.Consumer { return c.State().Consumers.Named("n")[0] }
	want := func(after string, arrivals map[uint64]uint64) {
		t.Helper()
		if got := first().Arrivals; fmt.Sprint(got) != fmt.Sprint(arrivals) {
			t.Errorf("after %s, the arrivals are %v, want %v", after, got, arrivals)
		}
	}

	put(new(definitions.Consumer), "a")
	put(new(definitions.Consumer), "b")
	want("the creation", nil)
	merged := first().Next()
	merged.Merged = []uint64{2}
	put(merged, "a", "b", "y")
	want("a merge", map[uint64]uint64{b: 2})
	must(c.UpdateStream(t.Context(), "z", StreamUpdate{Subjects: []string{"z", "z.>", "y"}}))
	want("a new subject", map[uint64]uint64{b: 2, z: 4})
	put(first().Next(), "b", "y")
	put(first().Next(), "a", "b", "y")
	want("leaving and returning", map[uint64]uint64{a: 6, b: 2, z: 4})

	must(c.UpdateStream(t.Context(), "b", StreamUpdate{ReadOnly: &ReadOnly{MovesTo: "there"}}))
	must(c.UpdateStream(t.Context(), "b", StreamUpdate{Standby: &Mirror{Source: "there", Standby: true}}))
	must(c.UpdateStream(t.Context(), "b", StreamUpdate{Restored: true}))
	want("a promotion", map[uint64]uint64{a: 6, b: 7, z: 4})
	must(c.DeleteStream(t.Context(), "z"))
	must(c.PurgeStream(t.Context(), z))
	want("a purge", map[uint64]uint64{a: 6, b: 7})
}
