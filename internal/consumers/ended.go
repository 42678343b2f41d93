package consumers

// Ended returns the records from an offset on that the consumer has finished for good, in at most limit ranges. Only a
// seek or a redrive of a dead letter delivers one of them again. Output partitions forget the results of these records
// (package sources), so the answer must never include a record whose results may still be missing: it has neither
// failed jobs nor reopened records.
//
// It takes a binary search for each range of the result, and for each done range on the way that has only failed jobs.
func (c *Consumer) Ended(from uint64, limit int) (ended []Range) {
	kept := c.jobs.kept
	add := func(done Range) {
		for at := kept.next(done.Start); at < done.End && len(ended) < limit; at = kept.next(at) {
			end := done.End
			if i := kept.after(at + 1); i < len(kept) {
				end = min(end, kept[i].Start)
			}
			ended = append(ended, Range{at, end})
			at = end
		}
	}
	add(Range{from, c.Floor})
	for i := c.done.after(from + 1); i < len(c.done) && len(ended) < limit; i++ {
		add(c.done[i].from(from))
	}
	return ended
}
