package client

// interrupted is the record that the application had when an iteration of a Consumer ended: by a break, an error or a
// panic. Its frame stays open until the next iteration, so that no automatic commit passes the record.
type interrupted struct {
	Record
	failed bool // false: the application has left the loop, and may have processed the record
}

// interrupt notes that the iteration ends while the application has r.
func (c *Consumer) interrupt(r Record, failed bool) {
	c.m.mu.Lock()
	defer c.m.mu.Unlock()
	forwardFailed := c.part.forwardFailedEnd == r.Offset+1
	c.interrupted = &interrupted{Record: r, failed: failed || forwardFailed}
	c.part.forwardFailedEnd = 0
}

// repeats reports whether the next iteration begins with last, which may be nil.
func (c *Consumer) repeats(last *interrupted) bool {
	if last == nil {
		return false
	}
	return last.failed || !c.manual
}

// failInterrupted keeps a CommitAll in a rebalance callback from committing the record at which a loop has ended.
func (c *Consumer) failInterrupted() {
	c.m.mu.Lock()
	defer c.m.mu.Unlock()
	if c.interrupted != nil {
		c.interrupted.failed = true
	}
}

// noteUnforwarded notes that Forward has failed for r. If the iteration then ends at r, the record counts as failed.
func (c *Consumer) noteUnforwarded(r *Record) {
	c.m.mu.Lock()
	defer c.m.mu.Unlock()
	if part := c.m.parts[partitionKey{r.streamID, r.Partition}]; part != nil {
		part.kind.(*consumerPart).forwardFailedEnd = r.Offset + 1
	}
}

// resume sets r to the record at which the last iteration has ended, if the client has to redeliver it.
func (c *Consumer) resume(r *Record) bool {
	c.m.mu.Lock()
	defer c.m.mu.Unlock()
	if c.interrupted == nil {
		return false
	}
	last := c.part.interruptedLocked()
	c.interrupted = nil
	if !c.repeats(last) {
		return false
	}
	if !c.part.owned { // another member may be at later records by now, so the node decides where this one continues
		c.part.fenceLocked()
		c.m.changedLocked()
		return false
	}
	if c.paused.has(c.part) {
		// The partition is paused, so the application must not get the record now. Put its frame back for later.
		c.part.rewindLocked(last.Offset, last.Offset, []delivered{c.records.d})
		return false
	}
	*r = last.Record
	return true
}

// interruptedLocked returns the partition's interrupted record. It returns nil if the application has committed the
// record, or if the member has lost its place, because the node then redelivers it.
func (p *consumerPart) interruptedLocked() *interrupted {
	c := p.c
	current := c.part == p && c.assignmentSeq == p.assignmentSeq
	if c.interrupted == nil || !current || p.finished > c.interrupted.Offset {
		return nil
	}
	return c.interrupted
}
