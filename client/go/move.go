package client

import (
	"errors"
	"slices"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// findStreamAttempts is how often the client looks for another stream for the records of a deleted one. This takes about
// three seconds, because applications that recreate a stream delete it first.
const findStreamAttempts = 8

// streamGoneLocked ends the producer because its stream was deleted. Records that may be stored
// there fail with err. All others were refused or never sent, and move to the stream that
// captures their subject now. Flush and Close handle this producer until it has no records left.
func (p *producer) streamGoneLocked(err error) {
	p.closed = errStreamGone
	p.failMaybeStoredLocked(err)
	if p.building() {
		p.sealLocked()
	}
	for i := range p.queue.len() {
		p.queue.at(i).wasSent = false // the batch is stored nowhere, so its records can be taken back
	}
	if p.queue.len() == 0 {
		p.drainedLocked()
	} else {
		p.c.spawn(func() {
			m := &move{p: p, to: make(map[string]destination)}
			m.run()
		})
	}
}

// drainedLocked ends a producer that has no records left after its stream was deleted.
func (p *producer) drainedLocked() {
	p.c.moves.Add(1)
	p.flushedLocked()
	p.c.mu.Lock()
	delete(p.c.producers, p)
	p.c.mu.Unlock()
	if p.drained != nil {
		close(p.drained)
	}
}

// move passes the records of a producer whose stream was deleted to the streams that capture their subjects now. Until
// it is done, the client publishes nothing else to these subjects (topology.draining), so the records of each subject
// stay in order.
type move struct {
	p        *producer
	to       map[string]destination // by subject
	attempts int                    // attempts so far to find a stream
}

type destination struct {
	stream *stream
	err    error // set if there is no stream
}

func (m *move) run() {
	p := m.p
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.queue.len() > 0 {
		if !m.batchLocked(p.queue.at(0)) {
			return
		}
		p.c.budget.release(p, p.queue.at(0).cost) // of records that were stored already
		p.c.batches.put(p.queue.pop())
	}
	p.drainedLocked()
}

// batchLocked moves the records of one batch. It returns false if Close has come first and has failed the remaining
// records.
func (m *move) batchLocked(b *batch) bool {
	if b.allOrNone { // its subjects may belong to several streams now
		m.p.c.stats.failed.Add(uint64(max(b.unreported()-1, 0)))
		m.p.fail(slices.Concat(b.waits, b.calls)[0], 0, unknownStream("stream %s was deleted", m.p.stream.name))
		return true
	}
	encoded, raw := b.decode()
	it := encoded.Iterate(raw)
	var rec wire.Record
	for it.Next(&rec) {
		msg := Message{
			Subject:  string(rec.Subject),
			Key:      rec.Key,
			Value:    rec.Value,
			Time:     time.UnixMilli(rec.Time),
			Compress: b.compress,
		}
		for h := range rec.Headers {
			msg.Headers = append(msg.Headers, Header{string(h.Name), h.Value})
		}
		if !m.recordLocked(b, rec.OffsetDelta, &msg, b.termsAt(rec.OffsetDelta)) {
			return false
		}
	}
	return true
}

// recordLocked moves the first remaining record of a batch. index is the original place of the record in the batch.
func (m *move) recordLocked(b *batch, index uint32, msg *Message, t *terms) bool {
	var done completion
	switch {
	case len(b.waits) > 0 && b.waits[0].index == index:
		done = b.waits[0]
	case len(b.calls) > 0 && b.calls[0].index == index:
		done = b.calls[0]
	}
	cost := m.p.c.cost(msg)
	err := errStreamGone
	// Each pass either settles the record or looks up a stream. If the new stream is deleted too, append returns
	// errStreamGone, and the loop looks again.
	for err == errStreamGone {
		to, known := m.to[msg.Subject]
		deletedToo := known && to.err == nil && to.stream.deleted.Load()
		switch {
		case done.wait != nil && done.wait.takenBack:
			err = nil
			cost = 0 // takeBackLocked has released its part of the budget
		case !known || deletedToo:
			// The lookup can wait for the network, so release the lock. Close may fail all records meanwhile.
			m.p.mu.Unlock()
			to = m.find(msg.Subject, to.stream)
			m.p.mu.Lock()
			if m.p.closed != errStreamGone {
				return false
			}
			m.to[msg.Subject] = to
		case to.err != nil:
			err = to.err
		case t != nil && t.needsOwnBatch():
			err = unknownStream("stream %s was deleted", m.p.stream.name) // the condition was meant for that stream
		case b.placed && !to.stream.takesPlacementsOf(m.p.stream):
			err = unknownStream("stream %s was deleted", m.p.stream.name) // so was the partition number
		case b.placed:
			msg.Placement = ToPartition(m.p.partition)
			err = m.pass((*to.stream.producers.Load())[m.p.partition], msg, t, cost, done)
		default:
			var p *producer
			p, err = to.stream.producer(msg.Subject, msg.Key)
			if err == nil {
				err = m.pass(p, msg, t, cost, done)
			}
		}
	}
	b.count--
	b.cost -= cost
	if done.wait != nil {
		b.waits = b.waits[1:]
	} else if done.call != nil {
		b.calls = b.calls[1:]
	}
	if err != nil {
		m.p.fail(done, cost, err)
	}
	return true
}

// pass gives a record to another producer, with its part of the budget.
func (m *move) pass(to *producer, msg *Message, t *terms, cost int64, done completion) error {
	err := to.append(msg, t, cost, nil, done.wait, done.call)
	if err == nil {
		m.p.c.budget.transfer(m.p, to, cost)
	}
	return err
}

// fail reports the failure of a record that is in no batch.
func (p *producer) fail(done completion, cost int64, err error) {
	c := p.c
	c.budget.release(p, cost)
	if done.wait == nil || done.wait.reported == 0 {
		c.stats.failed.Add(1)
	}
	if done.wait != nil {
		done.wait.ack = Ack{}
		done.wait.err = err
		done.wait.done <- struct{}{}
		return
	}
	c.failures.add(err, 1)
	if done.call != nil {
		c.callbacks.add(batchResult{err: err, calls: []completion{done}})
	}
}

// find looks for the stream that captures a subject now, and retries for a while if there is none.
//
// before is nil, or the stream to which earlier records of the subject were moved and which was then deleted too. In that
// case find first waits until its producers have no records left, to keep the order.
func (m *move) find(subject string, before *stream) (to destination) {
	c := m.p.c
	if before != nil {
		select {
		case <-before.drained:
		case <-c.ctx.Done():
		}
	}
	for ; ; m.attempts++ {
		lastAttempt := m.attempts >= findStreamAttempts
		to = destination{stream: c.topology.capturing(subject)}
		if to.stream == nil {
			to.stream, to.err = c.askStreamOf(c.ctx, subject, lastAttempt)
		}
		// If it is the deleted stream again, either the node does not know yet, or somebody has undeleted the stream.
		stillListed := to.err == nil && to.stream.id == m.p.stream.id && m.attempts == 0
		again := errors.Is(to.err, ErrUnknownStream) || stillListed
		if c.ctx.Err() != nil {
			return destination{err: ErrClosed}
		}
		if !again || lastAttempt {
			return to
		}
		_ = c.sleep(c.ctx, m.attempts, 0) // ends early only if the client is closed
	}
}
