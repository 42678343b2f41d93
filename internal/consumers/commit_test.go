//go:build !race

package consumers

import (
	"bytes"
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
)

func TestCommit(t *testing.T) {
	var s State
	apply := func(add func(*Commands)) {
		t.Helper()
		var c Commands
		add(&c)
		if err := s.Apply(c.Entries()[0]); err != nil {
			t.Fatal(err)
		}
		if err := s.Restore(s.Snapshot()); err != nil {
			t.Fatal(err)
		}
	}
	want := func(id, floor uint64, metadata string, snapshot byte) {
		t.Helper()
		if c := s.Consumer("g"); c.ID != id || c.Floor != floor || c.Metadata != metadata || c.Config.Kind != wire.KindPositions || c.Holder() != "" || c.Done() > 0 {
			t.Errorf("the consumer is %+v", c)
		}
		if v := s.Snapshot()[0]; v != snapshot {
			t.Errorf("the snapshot has version %d, not %d", v, snapshot)
		}
	}
	var golden Commands
	golden.Commit("g", 300, "m")
	if got := golden.Entries()[0]; !bytes.Equal(got, []byte{1, 11, 1, 'g', 0xac, 2, 1, 'm'}) {
		t.Errorf("the command is % x", got)
	}
	apply(func(c *Commands) { c.Commit("g", 300, "m") })
	want(1, 300, "m", metadataVersion)
	if got := s.Snapshot(); !bytes.Equal(got, []byte{4, 1, 1, 1, 1, 'g', 1, 0, 0, 0, 0, 0, 0, 0xac, 2, 0, 0, 0, 0, 0, 0, 0, 1, 1, 'm'}) {
		t.Errorf("the snapshot is % x", got)
	}
	apply(func(c *Commands) { c.Grant(1, "native"); c.Done(1, Range{400, 410}); c.Commit("g", 7, "") })
	want(1, 7, "", metadataVersion)
	apply(func(c *Commands) { c.Commit("g", 9, "\xff"); c.Seek(1, 2) })
	want(2, 2, "", metadataVersion)
	apply(func(c *Commands) {
		c.Configure("g", 0, &wire.ConsumerConfig{Kind: wire.KindPositions, Filters: []string{"a"}})
	})
	want(2, 2, "", version) // it is not Committed any more
	apply(func(c *Commands) { c.Configure("workers", 5, &queueConfig); c.Commit("workers", 9, "m") })
	if c := s.Consumer("workers"); c.Floor != 5 || c.Metadata != "" {
		t.Errorf("a commit has changed a queue: %+v", c)
	}
}
