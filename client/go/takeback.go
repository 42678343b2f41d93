package client

// takeBack runs when a call of Publish stops waiting, and withdraws its record so that it is never sent. It returns false
// if that is too late: the record was sent, or has its answer. Unless it has its answer, the record counts as failed.
func (w *waiter) takeBack() bool {
	for {
		p := w.producer.Load()
		p.mu.Lock()
		if p == w.producer.Load() { // otherwise the stream was deleted, and the record moved to another producer
			defer p.mu.Unlock()
			return p.takeBackLocked(w)
		}
		p.mu.Unlock()
	}
}

// takeBackLocked implements takeBack. To save copying, it only marks the record. Marked records are removed from the batch
// when they outweigh the others, or before the batch is sent.
func (p *producer) takeBackLocked(w *waiter) bool {
	b := w.batch
	if len(w.done) > 0 {
		// The result has arrived already.
		return false
	}
	w.reported = 1
	if b.allOrNone {
		w.reported = int(b.count)
	}
	p.c.stats.failed.Add(uint64(w.reported))
	if b.wasSent {
		// The node may store the record, so it must stay in the batch.
		return false
	}
	w.takenBack = true
	b.cost -= w.cost
	b.takenBackCost += w.cost
	p.c.budget.release(p, w.cost)
	if b.takenBackCost > b.cost && p.closed == nil { // the records of a closed producer move, and move skips this one
		if b == p.open {
			p.sealLocked()
		}
		p.removeTakenBackLocked(b)
		p.retireLocked()
	}
	return true
}

// prepareLocked prepares a batch that is sent for the first time.
func (p *producer) prepareLocked(b *batch) {
	if b.takenBackCost > 0 {
		p.removeTakenBackLocked(b)
	}
	b.renumber(b.first - b.shift)
	b.shift = 0
}

// removeTakenBackLocked removes the records that were taken back from a batch
// that was never sent. It also removes the batch if no records are left.
func (p *producer) removeTakenBackLocked(b *batch) {
	i := p.sent
	for p.queue.at(i) != b {
		i++
	}
	p.shiftSequencesLocked(i+1, b.removeTakenBack())
	if b.count == 0 {
		p.queue.remove(i)
		p.c.batches.put(b)
		p.flushedLocked()
	}
}

// removeTakenBack removes the records that were taken back and returns their number.
func (b *batch) removeTakenBack() (removed uint32) {
	b.takenBackCost = 0
	if b.cost == 0 {
		// Every record was taken back, so there is nothing to copy.
		removed = b.count
		b.count = 0
		return removed
	}
	return b.remove(func(_ uint32, done completion) bool { return done.wait != nil && done.wait.takenBack })
}
