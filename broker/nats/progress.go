package nats

import (
	"errors"
	"time"

	"go.uber.org/zap"
)

// ConsumerState is what the cluster remembers of a durable consumer.
type ConsumerState struct {
	ID   uint64   // another one after somebody has moved the consumer
	From uint64   // it has finished with all records below this offset
	Open []uint64 // offsets that it has not finished with, between From and To
	To   uint64   // no later record was finished
}

// ErrMoved is the error of Log.Finish if somebody has moved or removed the consumer.
var ErrMoved = errors.New("nats: the consumer was moved")

// keepInterval is for how long acks may wait until they are stored. If the node fails before, these records come again.
const keepInterval = 200 * time.Millisecond

// progress keeps how far a durable consumer is. Other consumers have one that keeps nothing.
type progress struct {
	id       uint64 // of the consumer in the cluster; 0: it is not kept
	finished []uint64
	answers  []func() // to be called when finished is kept
	due      time.Time
	keeping  bool
}

// done notes that the consumer has finished with a record.
func (p *progress) done(offset uint64) {
	if p.id == 0 {
		return
	}
	p.finished = append(p.finished, offset)
	if p.due.IsZero() {
		p.due = time.Now().Add(keepInterval)
	}
}

// whenKept calls f when everything that was done before is kept.
func (p *progress) whenKept(f func()) {
	if p.id == 0 || len(p.finished) == 0 && !p.keeping {
		f()
		return
	}
	p.answers = append(p.answers, f)
	p.due = time.Now()
}

// keepRest keeps what was done, when the consumer ends. That succeeds if the node stops, and fails if it has lost the leadership.
func (p *progress) keepRest(k *consumer) {
	if len(p.finished) == 0 || !k.stream.log.Leads() {
		return
	}
	if err := k.stream.log.Finish(keptName(k.stream.log.Stream().Name, k.name), p.id, k.floor().Stream, p.finished); err != nil {
		k.log.Debug("the last acks of a consumer could not be kept", zap.Error(err))
		return
	}
	for _, f := range p.answers {
		f()
	}
}

// flush begins to keep what was done, if it is time.
func (p *progress) flush(k *consumer, now time.Time) {
	if p.due.IsZero() || p.due.After(now) || p.keeping {
		return
	}
	finished, answers, id := p.finished, p.answers, p.id
	p.finished, p.answers, p.due, p.keeping = nil, nil, time.Time{}, true
	floor, name := k.floor().Stream, keptName(k.stream.log.Stream().Name, k.name)
	k.stream.server.done.Go(func() {
		err := k.stream.log.Finish(name, id, floor, finished)
		k.do(func() {
			p.keeping = false
			if errors.Is(err, ErrMoved) { // the next request finds it at its new place
				k.over = true
				return
			}
			if err != nil { // it is tried again, so a later answer does not claim too much
				k.log.Warn("what a consumer has finished could not be kept", zap.Error(err))
				p.finished, p.due = append(finished, p.finished...), time.Now().Add(keepInterval)
				return
			}
			for _, f := range answers {
				f()
			}
		})
	})
}
