package consume

import (
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
)

func TestConsumerProgress(t *testing.T) {
	start := time.Unix(1e9, 0)
	at := func(seconds int) time.Time { return start.Add(time.Duration(seconds) * time.Second) }
	consumers := func(second int) []State {
		one := func(id, floor, high uint64, oldest time.Time) State {
			return State{ID: id, Processed: floor, Floor: floor, High: high, Left: high - floor, Oldest: oldest.UnixMilli()}
		}
		return []State{
			one(1, uint64(second)*7, 1000, start),       // works
			one(2, uint64(min(second, 20)), 100, start), // hangs from second 20 on
			one(3, 5, 100, at(58)),                      // its filter has left out all records until second 58
			one(4, 100, 100, start),                     // has finished
		}
	}
	tr := new(pace)
	for second := 5; second <= 60; second += 5 {
		tr.sample(at(second), consumers(second))
	}
	now := consumers(61)
	tr.addProgress(now, at(61))
	for i, want := range []api.ConsumerState{{Speed: 7}, {Idle: 41 * time.Second}, {Idle: 3 * time.Second}, {}} {
		if got := now[i]; got.Speed != want.Speed || got.Idle != want.Idle {
			t.Errorf("consumer %d has speed %v and is idle for %v, want %v and %v", got.ID, got.Speed, got.Idle, want.Speed, want.Idle)
		}
	}
}
