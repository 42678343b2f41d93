package forecast

import (
	"sort"
	"time"
)

// Growth is how one log grows at present.
type Growth struct {
	Stream string
	Rate   float64 // bytes a second
	Most   float64 // bytes by which it can grow before retention deletes as much as arrives; may be infinite, or below 0
}

func (g Growth) after(seconds int) float64 { return min(g.Rate*float64(seconds), max(g.Most, 0)) }

// FullAtPresentRates says when logs have used up free bytes if their rates stay as they are, and which stream has grown most by then. It
// returns Never if that takes more than a day. It needs no history, so it also serves a new node and a sudden flood.
func FullAtPresentRates(free float64, logs []Growth) (after time.Duration, stream string) {
	const day = 24 * 60 * 60
	seconds := sort.Search(day+1, func(seconds int) bool {
		sum := 0.0
		for _, g := range logs {
			sum += g.after(seconds)
		}
		return sum > max(free, 0)
	})
	if seconds > day {
		return Never, ""
	}
	grown := make(map[string]float64)
	for _, g := range logs {
		if grown[g.Stream] += g.after(seconds); grown[g.Stream] > grown[stream] {
			stream = g.Stream
		}
	}
	return time.Duration(seconds) * time.Second, stream
}
