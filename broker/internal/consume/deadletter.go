package consume

import (
	"context"
	"fmt"
	"math"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/proto/wire"
)

// A record of a queue is dead once a worker has rejected it, or it has used up its deliveries. The leader publishes a
// copy, the dead letter, to the queue's dead-letter subject, and only then marks the record as done. A queue without
// that subject keeps the record as a failed job (failedjobs.go), or drops it.

const (
	// deadAtOnce is how many dead letters publishDeadLetters takes from the queue at a time.
	deadAtOnce = 64
	// deadRetry is how long to wait after a dead letter could not be published.
	deadRetry = time.Second
)

// startDeadLettersLocked starts publishDeadLetters, if the queue has dead records and it is not running.
func (g *group) startDeadLettersLocked() {
	if !g.deadLettering && !g.ended && len(g.queue.Dead(1)) > 0 {
		g.deadLettering = g.partition.node.Requests.Go(g.publishDeadLetters)
	}
}

// publishDeadLetters publishes a dead letter for each dead record of the queue, and marks the record as done. It
// returns when none is left. After an error, it schedules a retry.
func (g *group) publishDeadLetters() {
	p := g.partition
	for {
		p.mu.Lock()
		// A client with other permissions may have changed the filters and the dead-letter subject together. The check
		// ends the group then, so that records read under the old filters do not go to the new subject.
		g.checkFiltersLocked()
		dead := g.queue.Dead(deadAtOnce)
		subject := g.consumer.Config.DeadLetter
		keeps := p.keepsFailedLocked(g.consumer)
		if len(dead) == 0 || g.ended {
			g.deadLettering = false
			g.closeUnusedLocked()
			p.mu.Unlock()
			return
		}
		p.mu.Unlock()
		// Wait until all commands so far are replicated: the next leader must know that these records are dead.
		// Otherwise it would redeliver one that has a dead letter.
		if p.Command(func(*consumers.Commands) {}) != nil {
			g.retryDeadLetters()
			return
		}
		oldestTimed := uint64(math.MaxUint64) // the lowest offset whose timestamp countDead has read
		for _, d := range dead {
			var err error
			removed := false
			if keeps {
				removed, err = p.isRemoved(d.Offset)
			} else {
				err = p.PublishDead(g.consumer, subject, d)
			}
			if gap := replica.AsReadError(err); gap.Final() { // the record is deleted or lost
				if g.loseDead(gap) {
					break // the skip may have covered other entries of dead, so fetch the list again
				}
				return
			}
			if err != nil {
				p.part.YieldIfDamaged(err)
				p.part.TaskFailed("dead_letter", fmt.Errorf("queue %s, offset %d: %w", g.consumer.Name, d.Offset, err))
				g.retryDeadLetters()
				return
			}
			isOldest := d.Offset < oldestTimed
			if !keeps && g.countDead(subject, d, isOldest) {
				oldestTimed = d.Offset
			}
			if !g.bury(d.Offset, keeps, removed) {
				break
			}
		}
	}
}

// isRemoved reports whether a record is erased, has expired or is replaced by compaction. Such a record must not
// become a failed job, whose reason may quote it. One that retention has deleted does, and then counts as lost.
func (p *Partition) isRemoved(offset uint64) (bool, error) {
	if p.part.Gapless() {
		return false, nil
	}
	subject, err := p.subjectAt(offset, []string{">"})
	if replica.AsReadError(err).Why == replica.Deleted {
		return false, nil
	}
	return subject == "", err
}

// bury marks a dead record as done. keeps is what keepsFailedLocked returned before the caller handled the record. If
// that has changed since, bury does nothing and returns false, so that the caller begins again.
func (g *group) bury(offset uint64, keeps, removed bool) bool {
	p := g.partition
	p.mu.Lock()
	defer p.mu.Unlock()
	if g.ended || keeps != p.keepsFailedLocked(g.consumer) {
		return false
	}
	if removed {
		g.queue.Drop(offset, &p.commands)
	} else {
		g.queue.Buried(offset, &p.commands)
	}
	p.flushLocked()
	g.pumpLocked() // the next record of its key can be delivered
	return true
}

// retryDeadLetters starts publishDeadLetters again after deadRetry. deadLettering stays set until then, which keeps the
// group open and prevents an earlier start.
func (g *group) retryDeadLetters() {
	time.AfterFunc(deadRetry, func() {
		g.partition.mu.Lock()
		defer g.partition.mu.Unlock()
		g.deadLettering = false
		g.startDeadLettersLocked()
		g.closeUnusedLocked()
	})
}

// deadLetterOne publishes the dead letter of one record and marks the record as done, or makes it a failed job, even if
// the queue has no worker. The caller holds the lock on the name, which keeps a redrive from coming in between.
func (p *Partition) deadLetterOne(c *consumers.Consumer, subject string, d consumers.Dead) error {
	p.mu.Lock()
	keeps := p.keepsFailedLocked(c)
	d.Round = c.Round(d.Offset)
	p.mu.Unlock()
	if !keeps {
		if err := p.PublishDead(c, subject, d); err != nil {
			return err
		}
	}
	markDone := func(out *consumers.Commands) {
		if keeps {
			out.Keep(c.ID, d.AsReason())
		} else {
			out.Finish(c, consumers.Range{Start: d.Offset, End: d.Offset + 1})
		}
	}
	if err := p.Command(markDone); err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if g := p.groups[c.Name]; g != nil && g.consumer == c && g.queue != nil {
		// The running queue has its own list of open records, and would still deliver this one.
		g.queue.Drop(d.Offset, &p.commands)
		g.pumpLocked()
	}
	return nil
}

// loseDead handles a record that was deleted or lost before it became a dead letter. It returns false if no member can
// be told of that.
func (g *group) loseDead(gap replica.ReadError) (more bool) {
	p := g.partition
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(g.members) == 0 { // the next member is warned instead
		g.deadLettering = false
		g.closeUnusedLocked()
		return false
	}
	g.skipGapLocked(gap)
	p.flushLocked()
	g.pumpLocked()
	return true
}

// PublishDead publishes a copy of a record, and returns when it is stored. Without a subject it only logs the loss. If
// the stream has not kept the record, there is nothing to copy. Error: *replica.ReadError if the record cannot be read.
//
// Each part of the letter has an ID, so a repetition stores nothing. A seek gives the consumer a new ID, and its records
// can become dead letters again. So can a record that a redrive has reopened, by its round.
func (p *Partition) PublishDead(c *consumers.Consumer, subject string, d consumers.Dead) error {
	if subject == "" {
		p.node.Log.Warn("a record was dropped: its queue has no dead-letter subject", zap.String("consumer", c.Name),
			zap.String("stream", p.part.Stream().Name), zap.Uint32("partition", p.part.Number),
			zap.Uint64("offset", d.Offset), zap.String("reason", d.Reason))
		return nil
	}
	copying, done := context.WithCancel(p.node.Ctx)
	defer done()
	rec, err := p.record(copying, d.Offset)
	if err != nil || rec == nil {
		return err
	}
	st := p.part.Stream()
	origin := originHeaders(rec, st.Name, p.part.Number, c.Name, d)
	batches, err := letterBatches(subject, rec, origin, p.node.Catalog.State().StreamOf(subject))
	ctx, cancel := context.WithTimeout(copying, link.AllowRecord(len(rec.Value), env.RequestTimeout))
	defer cancel()
	for i := 0; i < len(batches) && err == nil; i++ {
		// A restored stream repeats its number, its offsets and the IDs of its consumers, but not its creation time.
		name := fmt.Sprintln("dead letter", subject, st.ID, st.Created, p.part.Number,
			c.Name, c.ID, d.Offset, rec.Time, i, len(batches))
		if d.Round > 0 {
			name += fmt.Sprint(d.Round)
		}
		id := wire.IDOf(name)
		err = p.node.Forward(ctx, subject, rec.Key, batches[i], id[:]) // the key chooses the same partition for all parts
	}
	return err
}

// record reads the record at an offset. For a large record, it first waits for memory, which stays reserved until ctx
// ends.
func (p *Partition) record(ctx context.Context, offset uint64) (rec *wire.Record, err error) {
	err = p.node.Memory.LargeCopy.Read(ctx, func(largest int) (err error) {
		rec, err = p.part.Record(offset, largest)
		return err
	})
	return rec, err
}

// subjectAt returns the subject of the record at an offset, or "" if there is none that matches the filters.
func (p *Partition) subjectAt(offset uint64, filters []string) (string, error) {
	reading, done := context.WithCancel(p.node.Ctx)
	defer done()
	rec, err := p.record(reading, offset)
	if err != nil || rec == nil || !env.Matches(filters, rec.Subject) {
		return "", err
	}
	return string(rec.Subject), nil
}

// reject dead-letters an unprocessed record of a queue for an operator. If there is no such record, s.Rejected stays
// nil.
func (p *Partition) reject(s *State, c *api.ConsumerChange) error {
	d := consumers.Dead{Offset: c.Reject.Offset, Reason: c.Reject.Reason}
	p.mu.Lock()
	consumer := p.consumerLocked(s.Name)
	unprocessed := consumer != nil && d.Offset < s.High && consumer.Next(d.Offset) == d.Offset
	kept := unprocessed && p.keepsFailedLocked(consumer)
	if unprocessed {
		d.Deliveries = consumer.Deliveries(d.Offset)
	}
	p.mu.Unlock()
	if !unprocessed {
		return nil
	}
	subject, err := p.subjectAt(d.Offset, s.Config.Filters)
	if replica.AsReadError(err).Why == replica.Deleted {
		return nil
	}
	if subject == "" {
		return err
	}
	s.Rejected = &api.Rejected{Subject: subject, Deliveries: d.Deliveries, Kept: kept}
	if c.Check {
		return nil
	}
	return p.deadLetterOne(consumer, s.Config.DeadLetter, d)
}
