package client

import (
	"testing"
	"time"
)

func TestJobTableForgetsOnlyOverdueJobs(t *testing.T) {
	var table jobTable
	add := func(since time.Time) *Delivery {
		d := &Delivery{answered: new(answerState)}
		table.add(d, since, time.Hour)
		return d
	}
	running, overdue := add(time.Now()), add(time.Now().Add(-2*time.Hour))
	for range 1000 {
		add(time.Now().Add(-2 * time.Hour))
	}
	if len(table.slots) > 10 || table.of(running) == nil || table.of(overdue) != nil {
		t.Errorf("%d slots; the running job: %v; the overdue one: %v", len(table.slots), table.of(running), table.of(overdue))
	}
}
