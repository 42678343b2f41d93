//go:build !race

package consumers

import (
	"reflect"
	"testing"
)

// What a door notes is in the snapshot. A seek keeps the settings and drops the counters. Without notes, the snapshot is one that older versions read.
func TestNotes(t *testing.T) {
	var s State
	apply := func(add func(*Commands)) {
		t.Helper()
		var c Commands
		add(&c)
		if err := s.Apply(c.Entries()[0]); err != nil {
			t.Fatal(err)
		}
		var restored State
		if err := restored.Restore(s.Snapshot()); err != nil {
			t.Fatal(err)
		}
		s = restored
	}
	held := Failure{Offset: 6, Count: 1, Deliveries: 2, Due: 1000, Number: 9}
	apply(func(c *Commands) {
		c.ConfigureNoted("door", 5, &queueConfig, "first")
		c.Failed(1, &held)
		c.Mark(1, "counters")
		c.ConfigureNoted("door", 0, &queueConfig, "second")
		c.Configure("door", 0, &queueConfig)
	})
	if c := s.Consumer("door"); c.Floor != 5 || c.Note != "second" || c.Mark != "counters" || !reflect.DeepEqual(c.Failures(), []Failure{held}) {
		t.Errorf("the consumer is %+v", c)
	}
	apply(func(c *Commands) { c.Seek(1, 2); c.Mark(1, "late") })
	if c := s.Consumer("door"); c.Floor != 2 || c.Note != "second" || c.Mark != "" || len(c.Failures()) > 0 {
		t.Errorf("after a seek, the consumer is %+v", c)
	}
	apply(func(c *Commands) { c.Remove(2); c.Configure("native", 0, &queueConfig) })
	if v := s.Snapshot()[0]; v != version {
		t.Errorf("the snapshot has version %d", v)
	}
}
