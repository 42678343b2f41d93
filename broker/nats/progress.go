package nats

import (
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/index"
	"github.com/tidewire/tidewire/broker/nats/internal/jsapi"
)

// ConsumerState is what the cluster remembers of a durable consumer.
type ConsumerState struct {
	ID   uint64   // another one after somebody has moved the consumer
	From uint64   // it has finished with all records below this offset
	Open []uint64 // offsets that it has not finished with, between From and To
	To   uint64   // no later record was finished

	Untold Loss // records that retention has deleted, and of which no client knows; without Count
}

// ErrMoved is the error of Log.Finish if somebody has moved or removed the consumer.
var ErrMoved = errors.New("nats: the consumer was moved")

// keepInterval is for how long acks may wait until they are stored. If the node fails before, these records come again.
const keepInterval = 200 * time.Millisecond

// progress keeps how far a durable consumer is. Other consumers have one that keeps nothing.
type progress struct {
	id uint64 // of the consumer in the cluster; 0: it is not kept
	update
	answers     []func() // to be called when finished is kept
	answerBytes int64
	due         time.Time
	keeping     bool
}

// update is what the cluster does not know yet.
type update struct {
	floor    uint64 // all records below it are finished or lost; it stays when the rest was stored
	finished []uint64
	acked    []uint64 // those of finished that a client has acknowledged
	lost     index.Loss
	told     uint64 // a client knows of the losses below this offset; 0: nothing new
}

// store has the cluster remember u.
func (u *update) store(s *stream, name string, id uint64) error {
	log := s.log
	if losses, ok := log.(LossLog); ok && (u.lost.Count > 0 || u.told > 0) {
		if err := losses.Lose(name, id, Loss(u.lost), u.told); err != nil {
			return err
		}
		u.lost, u.told = index.Loss{}, 0
	}
	return s.acknowledged(name, u.acked, func() error { return log.Finish(name, id, u.floor, u.finished) })
}

// changed has the progress be kept soon.
func (p *progress) changed(now time.Time) {
	if p.id != 0 && p.due.IsZero() {
		p.due = now.Add(keepInterval)
	}
}

// take returns what has to be stored.
func (p *progress) take(k *consumer) update {
	p.floor = max(p.floor, k.floor().Stream)
	u := p.update
	p.update = update{floor: u.floor}
	return u
}

// done notes that the consumer has finished with a record.
func (p *progress) done(offset uint64) {
	if p.id == 0 {
		return
	}
	p.finished = append(p.finished, offset)
	p.changed(time.Now())
}

// acknowledged notes that a client has finished with a record.
func (p *progress) acknowledged(k *consumer, offset uint64) {
	if p.id != 0 && k.stream.config().Retention != "limits" {
		p.acked, p.due = append(p.acked, offset), time.Now()
	}
}

// whenKept calls f when everything that was done before is kept. f keeps so many bytes.
func (p *progress) whenKept(bytes int64, f func()) {
	if p.id == 0 || len(p.finished) == 0 && !p.keeping {
		f()
		return
	}
	p.answers = append(p.answers, f)
	p.answerBytes += bytes
	p.due = time.Now()
}

// keepRest keeps what was done, when the consumer ends. That succeeds if the node stops, and fails if it has lost the leadership.
func (p *progress) keepRest(k *consumer) {
	if p.due.IsZero() || !k.stream.log.Leads() {
		return
	}
	u := p.take(k)
	if err := u.store(k.stream, jsapi.KeptName(k.stream.log.Stream().Name, k.name), p.id); err != nil {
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
	u, answers, id := p.take(k), p.answers, p.id
	p.answers, p.answerBytes, p.due, p.keeping = nil, 0, time.Time{}, true
	name := jsapi.KeptName(k.stream.log.Stream().Name, k.name)
	k.stream.server.done.Go(func() {
		err := u.store(k.stream, name, id)
		k.do(func() {
			p.keeping = false
			if errors.Is(err, ErrMoved) { // the next request finds it at its new place
				k.over = true
				return
			}
			if err != nil { // it is tried again, so a later answer does not claim too much
				k.log.Warn("what a consumer has finished could not be kept", zap.Error(err))
				p.finished, p.due = append(u.finished, p.finished...), time.Now().Add(keepInterval)
				p.acked = append(u.acked, p.acked...)
				p.lost.Add(u.lost)
				p.told = max(p.told, u.told)
				return
			}
			for _, f := range answers {
				f()
			}
		})
	})
}
