//go:build !race

package consumers

import (
	"errors"
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
)

func TestBind(t *testing.T) {
	var s State
	do := func(add func(*Commands)) *Consumer {
		t.Helper()
		var c Commands
		add(&c)
		if err := errors.Join(s.Apply(c.Entries()[0]), s.Restore(s.Snapshot())); err != nil {
			t.Fatal(err)
		}
		return s.Progress("n")
	}
	b := Bind{Definition: 7, Revision: 7, Name: "n", Config: queueConfig, Offset: 3}
	bind := func(c *Commands) { c.Bind(&b) }
	do(bind)
	if c := do(func(c *Commands) { c.Seek(1, 5); c.Done(2, Range{7, 8}) }); c.Binding != b.Binding || s.UsedLocally() {
		t.Errorf("after a seek: %+v", c)
	}
	if c := do(func(c *Commands) { c.Configure("n", 0, new(wire.ConsumerConfig)); c.Pause("n", 9) }); c.Config.Filters == nil || c.PausedUntil != 0 {
		t.Errorf("after changes that bypass the catalog: %+v", c)
	}
	b.Revision, b.Dormant = 8, true
	if c := do(bind); c.Floor != 5 || c.Done() != 1 || s.Consumer("n") != nil || len(s.Consumers()) > 0 {
		t.Errorf("dormant: %+v", c)
	}
	b.Dormant, b.Config.Kind = false, wire.KindPositions
	if c := do(bind); c.Floor != 5 || c.Done() != 0 || s.Consumer("n") != c {
		t.Errorf("with another kind: %+v", c)
	}
	if b.Fresh = true; do(bind).Floor != 3 {
		t.Error("fresh progress does not begin at its offset")
	}
	if c := do(func(c *Commands) { c.ConfigureNoted("n", 0, &queueConfig, "note"); bind(c) }); c.Definition != 0 || c.Note != "note" {
		t.Errorf("after a door has taken it over: %+v", c)
	}
}
