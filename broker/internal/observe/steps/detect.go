// Package steps detects sudden changes that no specific diagnosis looks for. It keeps a short history of the metrics of a
// cluster's streams, consumers and nodes. A change-point detector finds the steps in it: lasting changes from one level
// to another. The package then matches each step with the timeline events shortly before it. It does no I/O.
//
// A step is only a note: load varies for good reasons. And an event before a step need not be its cause, so the findings
// say "after".
package steps

import (
	"math"
	"slices"
	"time"
)

const (
	minPointsBefore = 6  // points of the old level that a step needs
	minPointsAfter  = 3  // points of the new level, up to the present, that a step needs
	maxPointsBefore = 30 // points that count as the old level

	// outliers is the share of each level's points that may lie on the wrong side.
	outliers = 0.1
	// margin is the least gap between the two levels, as a share of the step.
	margin = 0.25
)

// point is a known value of a series.
type point struct {
	at    time.Time
	value float64
}

// sensitivity says which steps of a series matter.
type sensitivity struct {
	minDifference float64 // the least difference between the two levels
	ratio         float64 // the least ratio of the higher level to the lower one
}

// shift is a step in a series of points.
type shift struct {
	first    int // the first point of the new level
	from, to float64
}

// lastShift returns the newest step that still holds.
//
// It is binary segmentation (Scott and Knott, 1974) on the logarithms, so that a halving counts as much as a doubling: it
// splits where the means differ most. A split counts if the points on its two sides hardly overlap, and the level moves
// there. So noise, bursts and slow ramps give no step, whatever their distribution is.
func lastShift(all []point, s sensitivity) (found shift, ok bool) {
	if !varies(all, s) {
		return found, false
	}
	logs := make([]float64, len(all))
	for i, p := range all {
		// Adding minDifference keeps the logarithm of 0 finite, and damps changes that are too small to matter.
		logs[i] = math.Log(p.value + s.minDifference)
	}
	// Only the newest step matters, so each round continues in the part after the split.
	for start := 0; len(all)-start > minPointsAfter && varies(all[start:], s); {
		k := start + bestSplit(logs[start:])
		if one, holds := shiftAt(all[start:], k-start, s); holds {
			found = shift{first: k, from: one.from, to: one.to}
			ok = true
		}
		start = k
	}
	return found, ok
}

// varies reports whether the points differ enough for a step.
func varies(all []point, s sensitivity) bool {
	low := math.Inf(1)
	high := 0.0
	for _, p := range all {
		low = min(low, p.value)
		high = max(high, p.value)
	}
	return s.differ(low, high)
}

func (s sensitivity) differ(low, high float64) bool {
	return high-low >= s.minDifference && high >= s.ratio*low
}

// bestSplit returns the index that divides the values into the two parts with the least variance. It is at least 1.
func bestSplit(logs []float64) (best int) {
	total := 0.0
	for _, v := range logs {
		total += v
	}
	sum := 0.0
	bestScore := -1.0
	for k := 1; k < len(logs); k++ {
		sum += logs[k-1]
		before, after := float64(k), float64(len(logs)-k)
		difference := sum/before - (total-sum)/after
		score := difference * difference * before * after // proportional to the variance between the two parts
		if score > bestScore {
			best = k
			bestScore = score
		}
	}
	return best
}

// shiftAt tests whether the points from k on have another level than those just before. That takes four things:
//   - large: the medians of the two levels differ enough.
//   - apart: their points hardly overlap.
//   - sudden: a good part of the change happens near k, so it is no slow ramp.
//   - holds: the latest point is still closer to the new level.
func shiftAt(all []point, k int, s sensitivity) (shift, bool) {
	if k < minPointsBefore || len(all)-k < minPointsAfter {
		return shift{}, false
	}
	// The points k-1 and k are left out, because they can lie on the slope between the levels.
	before := sortedValues(all[max(k-maxPointsBefore, 0) : k-1])
	after := sortedValues(all[k+1:])
	found := shift{first: k, from: quantile(before, .5), to: quantile(after, .5)}
	low, high := before, after
	if found.to < found.from {
		low, high = after, before
	}
	lower, higher := min(found.from, found.to), max(found.from, found.to)
	large := s.differ(lower, higher)
	// In logarithms, a level that is far above the other one may vary widely.
	distance := func(a, b float64) float64 { return math.Log((b + s.minDifference) / (a + s.minDifference)) }
	apart := distance(quantile(low, 1-outliers), quantile(high, outliers)) >= margin*distance(lower, higher)
	median := func(points []point) float64 { return quantile(sortedValues(points), .5) }
	changeNearK := distance(median(all[k-minPointsBefore:k]), median(all[k:min(k+minPointsBefore, len(all))]))
	sudden := changeNearK/distance(found.from, found.to) >= margin
	latest := all[len(all)-1].value
	holds := math.Abs(distance(latest, found.to)) < math.Abs(distance(latest, found.from))
	return found, large && apart && sudden && holds
}

func sortedValues(all []point) []float64 {
	values := make([]float64, len(all))
	for i, p := range all {
		values[i] = p.value
	}
	slices.Sort(values)
	return values
}

func quantile(sorted []float64, q float64) float64 {
	return sorted[int(math.Round(q*float64(len(sorted)-1)))]
}

// onset estimates when a step began. Each value is a mean over the window before its point, so a point can be part of
// the way between the levels. latest is the time of the first point that shows the step for certain.
func onset(all []point, s shift, window time.Duration) (at, latest time.Time) {
	k := s.first
	// progress is how far a point is from the old level (0) to the new one (1).
	progress := func(i int) float64 { return min(max((all[i].value-s.from)/(s.to-s.from), 0), 1) }
	for k > 1 && s.first-k < 2 && progress(k-1) > margin { // the step may have begun up to two points earlier
		k--
	}
	if share := progress(k); share < 1-outliers && window > 0 { // the window of this point has both levels
		return all[k].at.Add(-time.Duration(share * float64(window))), all[k].at
	}
	// The point shows only the new level. Assume that the step lies midway between it and the point before, less half a
	// window, by which a mean lags.
	between := all[k-1].at.Add(all[k].at.Sub(all[k-1].at) / 2)
	return between.Add(-window / 2), all[k].at
}
