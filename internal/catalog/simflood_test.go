package catalog

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/forecast"
)

// simBacklog is what the publishers of a stream hold back because of its rate limit. They give up nothing, and send it
// as soon as they may.
type simBacklog struct {
	course    []simHeld // in the order of time; before the first and after the last, the backlog is as there
	stored    float64   // bytes a second in the last step of the clock
	throttled bool      // in that step
}

type simHeld struct {
	at    time.Duration
	bytes float64
}

// held returns the backlog at a time.
func (b *simBacklog) held(at time.Duration) float64 {
	i, _ := slices.BinarySearchFunc(b.course, at, func(h simHeld, at time.Duration) int { return cmp.Compare(h.at, at) })
	switch {
	case i == 0:
		return 0
	case i == len(b.course):
		return b.course[i-1].bytes
	}
	from, to := b.course[i-1], b.course[i]
	return from.bytes + (to.bytes-from.bytes)*float64(at-from.at)/float64(to.at-from.at)
}

// publish has each stream store what its limit allows in the step that has just passed.
func (w *simWorld) publish(passed time.Duration) {
	for i, l := range w.loads {
		if l.stored, l.throttled = 0, false; w.steady {
			continue
		}
		before, sent := l.held(w.now-passed), l.written(w.now)-l.written(w.now-passed)
		stored := before + sent
		if limit := float64(w.RateLimit(w.streamOf(i))) * passed.Seconds(); limit > 0 && stored > limit {
			stored, l.throttled = limit, true
			w.score.throttled += passed
		}
		if l.stored = stored / passed.Seconds(); before > 0 || l.throttled {
			after := before + sent - stored
			if before == 0 {
				l.course = append(l.course, simHeld{w.now - passed, 0})
			}
			l.course, w.score.held = append(l.course, simHeld{w.now, after}), w.score.held+max(after-before, 0)
		}
	}
}

func (w *simWorld) streamOf(load int) *Stream { return w.Stream(fmt.Sprint("s", load)) }

// observeTraffic adds the rates of the last step, and the streams whose publishers have had to wait.
func (w *simWorld) observeTraffic(o *Observations) {
	o.Rates, o.Throttled = make(map[uint64]float64, len(w.parts)), make(map[uint64]time.Time)
	for p, part := range w.all {
		if w.commits(part) {
			o.Rates[p.Group] = part.share * w.loads[part.load].stored
		}
	}
	for i, l := range w.loads {
		if l.throttled {
			o.Throttled[w.streamOf(i).ID] = o.Time
			w.hurry(time.Minute)
		}
	}
}

// oneByte is the forecast of one byte a second.
var oneByte = forecast.Present([]float64{1})

// presentForecast returns when the rates of the last step fill the disk of a node that has a share of each load, and
// which stream grows most until then.
func (w *simWorld) presentForecast(n *simNode, shares []float64) (after time.Duration, stream uint64) {
	space := forecast.Space{Free: max(n.capacity-n.needs, 0), Within: forecast.Horizon * forecast.Slot}
	for i, l := range w.loads {
		rate := shares[i] * l.stored
		if most := rate*l.keeps.Seconds() - shares[i]*l.size(w.now); most > 0 {
			space.Logs = append(space.Logs, forecast.Log{Name: w.streamOf(i).Name, In: oneByte, Share: forecast.Share{Usual: rate}, MaxBytes: most})
		}
	}
	full := space.Full()
	if full.Likely == forecast.Never {
		return forecast.Never, 0
	}
	return full.Likely, w.Stream(full.Stream).ID
}

// warn returns what a node without a learned forecast reports. Like the judge, it waits a minute before it believes
// the present rates.
func (w *simWorld) warn(n *simNode, shares []float64) (after time.Duration, stream uint64) {
	rate := 0.0
	for i, l := range w.loads {
		rate += shares[i] * l.stored
	}
	warned := n.warned
	if n.warned = false; rate*fullSoon.Seconds() < n.capacity-n.needs { // saves the time of the forecast
		return 0, 0
	}
	if after, stream = w.presentForecast(n, shares); after > fullSoon {
		return 0, 0
	}
	if w.hurry(time.Minute); !warned {
		after, stream = 0, 0
	}
	n.warned = true
	return after, stream
}

// fillsFast reports whether a usual step of the clock would be too long for a rule that real nodes apply every 10 seconds.
func (w *simWorld) fillsFast() bool {
	grows := make(map[*simNode]float64)
	for _, part := range w.all {
		l := w.loads[part.load]
		for _, c := range part.copies {
			grows[c.node] += part.share * (l.written(w.now+forecast.Step) - l.written(w.now))
		}
	}
	return slices.ContainsFunc(w.nodes, func(n *simNode) bool { return grows[n] > 0.01*n.capacity })
}

// limitAbove is the rule with which the forecast competes: if a disk is fuller than a threshold, the stream that writes
// most to it gets a limit. Decide adjusts and lifts that, as it does its own.
func (w *simWorld) limitAbove(threshold float64) {
	for _, n := range w.nodes {
		if seen := w.seen.Nodes[n.id]; float64(seen.Used) > threshold*float64(seen.Capacity) {
			d := &decider{planner: &planner{State: w.State, observed: w.seen}, now: w.time(), mode: ModeOn}
			rate := func(st *Stream) float64 { rate, _ := d.rateAt(st, n.id); return rate }
			if st := slices.MaxFunc(w.living, func(a, b *Stream) int { return cmp.Compare(rate(a), rate(b)) }); w.Throttle(st.ID).Rate == 0 {
				d.addFirstLimit(st, n.id, "A disk is above the threshold.")
				w.act(d.steps[0].Action)
			}
		}
	}
}
