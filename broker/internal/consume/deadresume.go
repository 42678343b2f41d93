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
func (p *Partition) resumeLettersLocked() {
	if !p.leads || !p.open {
		return
	}
	for _, c := range p.state.Consumers() {
		dead := slices.DeleteFunc(c.Failures(), func(f consumers.Failure) bool { return !f.Rejected })
		if len(dead) > 0 {
			p.node.Requests.Go(func() { p.resumeLetters(c, dead) })
		}
	}
}

// resumeLetters publishes a dead letter for each offset in dead. It retries each until the node stops.
func (p *Partition) resumeLetters(c *consumers.Consumer, dead []consumers.Failure) {
	for _, f := range dead {
		for offset := f.Offset; offset < f.Offset+f.Count; {
			err := p.resumeLetter(c, consumers.Dead{Offset: offset, Deliveries: f.Deliveries, Reason: f.Reason})
			if err == nil || replica.AsReadError(err).Final() {
				// A record that is deleted or lost stays open, so that the queue warns the next worker of the loss.
				offset++
				continue
			}
			p.node.Log.Warn("a dead letter of an earlier leader cannot be published yet", zap.String("consumer", c.Name),
				zap.String("stream", p.part.Stream().Name), zap.Uint64("offset", offset), zap.Error(err))
			if !p.node.Pause(deadRetry) {
				return
			}
		}
	}
}

// resumeLetter publishes one dead letter. It does nothing if this node does not lead, or if the queue is done with the
// record.
func (p *Partition) resumeLetter(c *consumers.Consumer, d consumers.Dead) error {
	defer p.Claim(c.Name)()
	p.mu.Lock()
	stillNeeded := p.leads && p.state.Consumer(c.Name) == c && c.Rejected(d.Offset)
	config := c.Config
	p.mu.Unlock()
	if !stillNeeded || p.part.Gone.Load() {
		return nil
	}
	if subject, err := p.subjectAt(d.Offset, config.Filters); subject == "" {
		return err
	}
	return p.deadLetterOne(c, config.DeadLetter, d)
}
