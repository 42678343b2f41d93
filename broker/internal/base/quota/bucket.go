package quota

import (
	"slices"
	"time"
)

// burst is for how long the clients of a quota can save up its rate.
const burst = 500 * time.Millisecond

// bucket is a node's share of one rate. Its level may fall below 0, because a batch cannot be split.
type bucket struct {
	rate, most, level float64
	filled, used      time.Time

	taken    float64 // since measured
	waited   bool    // a client has had to wait since measured
	measured time.Time
	recent   float64 // what the clients took in a second, on average over the last second or so
	hungry   bool    // they would have taken more before measured
}

// newBucket returns a full bucket.
func newBucket(rate float64, now time.Time) bucket {
	return bucket{rate: rate, most: rate * burst.Seconds(), level: rate * burst.Seconds(), filled: now, used: now, measured: now}
}

func (b *bucket) fill(now time.Time) {
	if now.After(b.filled) {
		b.level = min(b.level+b.rate*now.Sub(b.filled).Seconds(), b.most)
		b.filled = now
	}
}

// delay returns how long it takes until nothing is owed, but at most a second.
func (b *bucket) delay(now time.Time) time.Duration {
	b.fill(now)
	if b.level >= 0 {
		return 0
	}
	b.waited = true
	return max(time.Duration(min(-b.level/b.rate, 1)*float64(time.Second)), 1)
}

func (b *bucket) take(amount float64, now time.Time) {
	b.fill(now)
	b.level -= amount
	b.taken += amount
	b.used = now
}

// measure ends a period.
func (b *bucket) measure(now time.Time) {
	b.fill(now)
	if seconds := now.Sub(b.measured).Seconds(); seconds > 0 {
		b.recent += (max(b.taken, 0)/seconds - b.recent) * min(seconds, 1)
	}
	b.hungry = b.waited || b.level < 0
	b.taken = 0
	b.waited = false
	b.measured = now
}

// wants returns how much of a rate the clients at this node want.
func (b *bucket) wants(rate float64) float64 {
	if b.hungry {
		return rate
	}
	return b.recent
}

// divide ends a period, and sets the node's share of a rate, of which the other nodes want others.
func (b *bucket) divide(rate float64, others []float64, now time.Time) {
	b.measure(now)
	b.rate, b.most = shareOf(rate, b.wants(rate), others), rate/float64(len(others)+1)*burst.Seconds()
}

// shareOf returns the part of a rate for a node that wants mine, while the other nodes want others. The shares of all nodes add up to the rate. A node
// that wants less than an equal part gets what it wants, and the others divide the rest. If all get what they want, they divide what is left.
func shareOf(rate, mine float64, others []float64) float64 {
	all := append(slices.Clone(others), mine)
	slices.Sort(all)
	for i, wants := range all {
		if equal := rate / float64(len(all)-i); wants >= equal {
			return min(mine, equal)
		}
		rate -= wants
	}
	return mine + rate/float64(len(all))
}
