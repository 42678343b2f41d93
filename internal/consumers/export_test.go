package consumers

// Done returns how many records above the floor are done.
func (c *Consumer) Done() (count uint64) {
	for _, r := range c.done {
		count += r.End - r.Start
	}
	return count
}
