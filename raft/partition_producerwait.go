package raft

import "time"

// producerWait delays the next entry briefly, so that the producers whose batches were just acknowledged can add their
// next batches to it.
//
// These producers send again as soon as they get the acknowledgement. Without the wait, the next entry would leave with
// only the batches that arrived earlier. The others would miss it by one round trip and travel with the entry after it.
// So the producers would split into two halves that take turns, and each batch would wait for two syncs. Syncing an
// entry of up to waitBytes takes hardly longer than syncing a few bytes. So a wait that is shorter than a sync makes
// all producers faster. (Measured with 64 batches in flight on one connection, one record in each, and syncs of 0.5 ms:
// a third fewer syncs and a tenth more records; half as many records again if others use the disk too.)
//
// The wait is a guess, because the producers may have nothing more to send. It ends when the
// expected number of batches has arrived, or after the average time that an entry takes. After a
// wrong guess, some entries do not wait: 1 after the first, then 3, 7 and so on, at most maxSkipped.
//
// If fewer than fewBatches batches are expected, the wait is half as long: these producers gain less, and as many
// batches may arrive by chance. (If all waits were that short, every third entry of 64 batches would leave too early.
// The full wait costs three connections with 1,000 records a second each: they gain nothing and sometimes wait for each
// other, and their p50 is 1.11 ms instead of 0.99 ms.)
type producerWait struct {
	expected int         // batches; 0: no entry waits
	until    time.Time   // the end of the wait
	timer    *time.Timer // created by the first wait
	skipped  int         // how many entries the last wrong guess made skip the wait; 0 if the last guess was right
	toSkip   int         // entries that still must not wait
}

const (
	waitBytes  = 64 << 10              // no wait if the last entry and the queue together are larger
	fewBatches = 4                     // fewer batches than this make the wait shorter
	minWait    = 50 * time.Microsecond // timers are not more precise
	maxSkipped = 63
)

// recordLatencyLocked adds the time that an entry took, from seal to apply, to the average. If an entry took more than
// four times the average, the disk stood still or there was no leader. It then counts as about four times the average.
func (p *Partition) recordLatencyLocked(d time.Duration) {
	p.latency += (min(d, 4*p.latency+time.Millisecond) - p.latency) / 8
}

// startWaitLocked decides whether the next entry waits. The batches of o are about to be acknowledged.
func (p *Partition) startWaitLocked(o *outgoing) {
	w := &p.wait
	batches := len(o.pendings)
	wait := p.latency
	if p.open != nil {
		batches += len(p.open.pendings)
	}
	if batches < fewBatches {
		wait /= 2
	}
	busy := len(p.inFlight)+len(p.full) > 0 || int64(len(o.buf))+p.queued > waitBytes
	useless := batches == 1 || p.pace.far.Load() || wait < minWait
	if busy || useless {
		return
	}
	if w.toSkip > 0 {
		w.toSkip--
		return
	}
	w.expected = batches
	w.until = time.Now().Add(wait)
	if w.timer == nil {
		w.timer = time.AfterFunc(wait, p.endWait)
	} else {
		w.timer.Reset(wait)
	}
}

// endWait is called when the time of a wait is over.
func (p *Partition) endWait() {
	p.mu.Lock()
	defer p.mu.Unlock()
	w := &p.wait
	// The timer may have fired too late: its wait has ended, and another one may have begun.
	if w.expected == 0 || time.Now().Before(w.until) {
		return
	}
	// The expected batches did not come, so the guess was wrong.
	w.expected = 0
	w.skipped = min(2*w.skipped+1, maxSkipped)
	w.toSkip = w.skipped
	p.submitQueuedLocked()
}

// mustWaitLocked reports whether the entry that is being filled must wait
// for more batches. It ends the wait if all expected batches are there.
func (p *Partition) mustWaitLocked() bool {
	w := &p.wait
	if w.expected == 0 {
		return false
	}
	incomplete := p.open == nil || len(p.open.pendings) < w.expected
	if !p.closed && len(p.full) == 0 && incomplete {
		return true
	}
	w.expected = 0
	w.skipped = 0
	w.timer.Stop()
	return false
}
