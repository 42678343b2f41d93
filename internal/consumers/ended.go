package consumers

// Ended returns the records from an offset on that the consumer has finished for good, in at most limit ranges. Only a
// seek or a redrive of a dead letter delivers one of them again. Output partitions forget the results of these records
// (package sources), so the answer must never include a record whose results may still be missing.
func (c *Consumer) Ended(from uint64, limit int) (ended []Range) {
	if from < c.Floor {
		ended = append(ended, Range{from, c.Floor})
	}
	for i := c.done.after(from + 1); i < len(c.done) && len(ended) < limit; i++ {
		ended = append(ended, c.done[i].from(from))
	}
	return ended
}
