//go:build !race

package consumers

import (
	"bytes"
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
)

// Each entry changes the state the first time, and not the second time. No entry that changes it is taken for one that does not.
func FuzzChanges(f *testing.F) {
	var s State
	group := wire.ConsumerConfig{Kind: wire.KindPositions, Filters: []string{">"}}
	for i, add := range []func(*Commands){
		func(c *Commands) { c.Configure("g", 0, &group) },
		func(c *Commands) { c.Commit("g", 0, "") },
		func(c *Commands) { c.Commit("g", 5, "") },
		func(c *Commands) { c.Commit("g", 5, "m") },
		func(c *Commands) { c.Grant(1, "a") },
		func(c *Commands) { c.Grant(1, "a"); c.Done(1, Range{0, 6}) },
		func(c *Commands) { c.Grant(1, "b") },
		func(c *Commands) { c.Commit("g", 6, "m") },
		func(c *Commands) { c.Configure("g", 0, &queueConfig) },
		func(c *Commands) { c.ConfigureNoted("g", 0, &queueConfig, "note") },
		func(c *Commands) { c.Done(1, Range{8, 10}) },
		func(c *Commands) { c.Done(1, Range{8, 11}) },
		func(c *Commands) { c.Done(1, Range{9, 10}); c.Mark(1, "mark") },
	} {
		var c Commands
		add(&c)
		entry := c.Entries()[0]
		if first, err := s.Changes(entry), s.Apply(entry); !first || err != nil || s.Changes(entry) {
			f.Errorf("entry %d changes the state: %t, then %t; %v", i, first, s.Changes(entry), err)
		}
		f.Add(s.Snapshot(), entry)
	}
	f.Fuzz(func(t *testing.T, snapshot, entry []byte) {
		var s State
		if s.Restore(snapshot) != nil || s.Changes(entry) {
			return
		}
		if err := s.Apply(entry); err != nil || !bytes.Equal(s.Snapshot(), snapshot) {
			t.Errorf("the state has changed; %v", err)
		}
	})
}
