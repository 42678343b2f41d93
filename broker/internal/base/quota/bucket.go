package quota

import (
	"slices"
	"time"
)

// burst is for how long the clients of a quota can save up unused rate.
const burst = 500 * time.Millisecond

// bucket is the token bucket for a node's share of one rate. Its level may fall below 0, because a batch cannot be
// split.
type bucket struct {
	rate     float64   // tokens per second
	capacity float64   // the most tokens that the bucket holds
	level    float64   // the tokens in the bucket
	filled   time.Time // when tokens were last added
	used     time.Time // when tokens were last taken

	// The demand of the clients. A period lasts from one call of measure to the next.
	taken    float64   // tokens taken in this period
	waited   bool      // a client has had to wait in this period
	measured time.Time // when this period began
	recent   float64   // tokens taken per second, on average over the last second or so
	hungry   bool      // the clients would have taken more in the previous period
}

// newBucket returns a full bucket.
func newBucket(rate float64, now time.Time) bucket {
	capacity := rate * burst.Seconds()
	return bucket{rate: rate, capacity: capacity, level: capacity, filled: now, used: now, measured: now}
}

func (b *bucket) fill(now time.Time) {
	if now.After(b.filled) {
		b.level = min(b.level+b.rate*now.Sub(b.filled).Seconds(), b.capacity)
		b.filled = now
	}
}

// delay returns how long it takes until the level is back at 0, but at most a second.
func (b *bucket) delay(now time.Time) time.Duration {
	b.fill(now)
	if b.level >= 0 {
		return 0
	}
	b.waited = true
	// Return at least a nanosecond, because a delay of 0 would tell the client to continue.
	return max(time.Duration(min(-b.level/b.rate, 1)*float64(time.Second)), 1)
}

func (b *bucket) take(amount float64, now time.Time) {
	b.fill(now)
	b.level -= amount
	b.taken += amount
	b.used = now
}

// measure ends a period, and updates recent and hungry.
func (b *bucket) measure(now time.Time) {
	b.fill(now)
	if seconds := now.Sub(b.measured).Seconds(); seconds > 0 {
		// recent is a moving average in which a period weighs by its length. Refunds can make taken negative.
		b.recent += (max(b.taken, 0)/seconds - b.recent) * min(seconds, 1)
	}
	b.hungry = b.waited || b.level < 0
	b.taken = 0
	b.waited = false
	b.measured = now
}

// wants returns the demand of the clients at this node. If they had to wait, that is the whole rate.
func (b *bucket) wants(rate float64) float64 {
	if b.hungry {
		return rate
	}
	return b.recent
}

// divide ends a period, and sets the node's share of a cluster-wide rate. others has the demand of each other node.
func (b *bucket) divide(rate float64, others []float64, now time.Time) {
	b.measure(now)
	b.rate = shareOf(rate, b.wants(rate), others)
	b.capacity = rate / float64(len(others)+1) * burst.Seconds()
}

// shareOf returns the max-min fair share of a rate for a node whose demand is mine. others has the demand of the other
// nodes, and the shares of all nodes add up to the rate. A node that wants less than an equal part gets what it wants,
// and the others divide the rest. If all get what they want, they divide what is left equally.
func shareOf(rate, mine float64, others []float64) float64 {
	all := append(slices.Clone(others), mine)
	slices.Sort(all)
	// Serve the demands from the smallest up, and keep in rate what is left. Once a demand reaches an equal part of
	// that, all remaining demands do, and each of those nodes gets the equal part.
	for i, wants := range all {
		if equal := rate / float64(len(all)-i); wants >= equal {
			return min(mine, equal)
		}
		rate -= wants
	}
	return mine + rate/float64(len(all))
}
