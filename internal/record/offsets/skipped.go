package offsets

import (
	"math"
	"slices"
)

// RecoveryStep separates the offsets before a recovery from those after it. Nobody knows where the lost replicas ended,
// and a reader may have saved any offset up to there. At 100,000 records a second, half a step lasts 57 days.
const RecoveryStep = 1_000_000_000_000

// LooksSkipped reports whether [start, end), which has no records, is the gap of a recovery, or what retention has left
// of one. It is for copies, which know only the offsets of their source.
func LooksSkipped(start, end uint64) bool {
	wide := end-min(start, end) >= RecoveryStep/2
	crossesStep := start/RecoveryStep < end/RecoveryStep
	return wide || crossesStep
}

// Skipped is the offsets of a partition that recoveries have skipped: 10^12 or more each time. So code that counts or
// visits the records between two offsets asks Skipped, and does not subtract them. Nil has none.
type Skipped Set

// Records returns how many records were stored in [start, end). Some may have been removed since.
func (s Skipped) Records(start, end uint64) uint64 {
	count := end - min(start, end)
	for _, r := range s {
		if from, to := max(start, r.Start), min(end, r.End); from < to {
			count -= to - from
		}
	}
	return count
}

// Used returns the offsets that Records counts.
func (s Skipped) Used(start, end uint64) Set { return Set{{start, end}}.Without(Set(s)) }

// Width returns how many offsets the last count records below end take. It can be more than end.
func (s Skipped) Width(end, count uint64) uint64 {
	// count grows into the width. Going backwards from end, each skipped range that the width reaches adds its length.
	// The sum saturates instead of overflowing.
	for _, r := range slices.Backward(s) {
		if to := min(r.End, end); r.Start < to && end-to < count {
			count += min(to-r.Start, math.MaxUint64-count)
		}
	}
	return count
}

// Back returns where the last count records below end begin; 0 if there are fewer.
func (s Skipped) Back(end, count uint64) uint64 { return end - min(end, s.Width(end, count)) }

// Reported is a range in a message of the admin API.
type Reported interface {
	GetStartOffset() uint64
	GetEndOffset() uint64
}

// SkippedOf returns the ascending ranges that a node has reported.
func SkippedOf[R Reported](ranges []R) Skipped {
	var s Set
	for _, r := range ranges {
		s.Append(Range{Start: r.GetStartOffset(), End: r.GetEndOffset()})
	}
	return Skipped(s)
}
