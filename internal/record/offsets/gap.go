package offsets

// GapStart finds where a range without records that ends at end begins, so that a backward search can skip it. It
// returns an offset in [start, end] from which there is no record up to end. The result is at most least above the
// lowest such offset.
//
// empty reports whether [from, to) certainly has no record. The step doubles until empty first fails, and then halves,
// so the number of calls is logarithmic.
func GapStart(start, end, least uint64, empty func(from, to uint64) bool) uint64 {
	step := least
	grows := true
	for step >= least && end > start {
		from := end - min(step, end-start)
		if empty(from, end) {
			end = from
		} else {
			grows = false
		}
		if grows {
			step *= 2
		} else {
			step /= 2
		}
	}
	return end
}
