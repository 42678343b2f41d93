package offsets

// GapStart helps a backward search across a long range without records. It returns an offset in [start, end] from which
// there is no record up to end, at most least above the lowest such offset. empty reports whether [from, to) certainly
// has none. The number of its calls is logarithmic.
func GapStart(start, end, least uint64, empty func(from, to uint64) bool) uint64 {
	for step, grows := least, true; step >= least && end > start; {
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
