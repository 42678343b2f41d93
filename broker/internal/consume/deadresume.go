package consume

import (
	"slices"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/consumers"
)

// A leader may stop after it has published a dead letter, and before it has acked the original record. The next leader
// publishes the dead letter again, and deduplication by its ID makes that harmless. But partitions remember IDs only
// for a while, so the new leader does this at once, and does not wait for a worker.

// resumeLettersLocked begins to publish the dead letters that an earlier leader has left.
func (a *Partition) resumeLettersLocked() {
	if !a.leads || !a.open {
		return
	}
	for _, c := range a.state.Consumers() {
		dead := slices.DeleteFunc(c.Failures(), func(f consumers.Failure) bool { return !f.Rejected })
		if len(dead) > 0 {
			a.node.Requests.Go(func() { a.resumeLetters(c, dead) })
		}
	}
}

// resumeLetters publishes a dead letter for each offset in dead. It retries each until the node stops.
func (a *Partition) resumeLetters(c *consumers.Consumer, dead []consumers.Failure) {
	for _, f := range dead {
		for offset := f.Offset; offset < f.Offset+f.Count; {
			err := a.resumeLetter(c, consumers.Dead{Offset: offset, Deliveries: f.Deliveries, Reason: f.Reason})
			if err == nil || replica.AsReadError(err).Final() { // the next worker is told of a loss
				offset++
				continue
			}
			a.node.Log.Warn("a dead letter of an earlier leader cannot be published yet", zap.String("consumer", c.Name),
				zap.String("stream", a.part.Stream().Name), zap.Uint64("offset", offset), zap.Error(err))
			if !a.node.Pause(deadRetry) {
				return
			}
		}
	}
}

// resumeLetter publishes one dead letter. It does nothing if this node does not lead, or if the queue is done with the
// record.
func (a *Partition) resumeLetter(c *consumers.Consumer, d consumers.Dead) error {
	a.mu.Lock()
	stillNeeded := a.leads && a.state.Consumer(c.Name) == c && c.Next(d.Offset) == d.Offset
	config := c.Config
	a.mu.Unlock()
	if !stillNeeded || a.part.Gone.Load() {
		return nil
	}
	if subject, err := a.subjectAt(d.Offset, config.Filters); subject == "" {
		return err
	}
	return a.deadLetterOne(c, config.DeadLetter, d)
}
