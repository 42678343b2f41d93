package nats

import (
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/consume/external"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/ledger"
)

// keepInterval is for how long deliveries and acks may wait until they are stored. If the node fails before, these records come again.
const keepInterval = 200 * time.Millisecond

// progress is the state of storing a consumer's ledger.
type progress struct {
	due         time.Time // zero: nothing waits, or a store is under way
	failed      bool      // the last store has
	answers     []func()  // to be called after the next store
	answerBytes int64
	storing     chan func() // gives the end of the store that is under way; nil: there is none
}

// whenKept calls f when everything that was done before is stored. If nothing has changed, a majority still confirms
// that this node leads. f keeps so many bytes. It returns false if there is no room for them.
func (k *consumer) whenKept(bytes int64, f func()) bool {
	p := &k.progress
	if !k.ledger.Saves() {
		f()
	} else if len(p.answers) > 0 && k.state.Take(bytes) != nil {
		return false
	} else {
		p.answers = append(p.answers, f)
		p.answerBytes += bytes
	}
	return true
}

// flush begins to store what was done, if it is time.
func (k *consumer) flush(now time.Time) {
	p := &k.progress
	if len(p.storing) > 0 {
		k.awaitStore()
	}
	some, urgent := k.ledger.Unsaved(k.stream.config().Retention != "limits")
	urgent = urgent || len(p.answers) > 0
	switch {
	case p.storing != nil || !some && !urgent:
	case urgent && !p.failed || !p.due.IsZero() && !p.due.After(now):
		k.store()
	case p.due.IsZero():
		p.due = now.Add(keepInterval)
	}
}

// store begins to store what was done.
func (k *consumer) store() {
	u := k.ledger.Take()
	id := k.id.Load()
	answers := k.progress.answers
	end := make(chan func(), 1)
	k.progress = progress{storing: end}
	k.stream.server.done.Go(func() {
		cs := k.stream.kept()
		err := k.stream.held.Acknowledged(cs.storedName(k.name), u.Acked, func() error { return cs.store(k.name, id, u) })
		if err == nil {
			for _, f := range answers {
				f()
			}
		}
		end <- func() { k.stored(u, err) }
		k.wake()
	})
}

func (k *consumer) stored(u *ledger.Update, err error) {
	if errors.Is(err, external.ErrMoved) { // the next request finds it at its new place
		k.over = true
		return
	}
	k.progress.failed = err != nil
	if err != nil {
		k.log.Warn("a consumer's acks could not be stored", zap.Error(err))
		k.ledger.Return(u)
	}
}

func (k *consumer) awaitStore() {
	if end := k.progress.storing; end != nil {
		k.progress.storing = nil
		(<-end)()
	}
}

// storeNow stores what was done, and waits for that. It returns false if that has failed.
func (k *consumer) storeNow() bool {
	k.awaitStore()
	if some, _ := k.ledger.Unsaved(false); (some || len(k.progress.answers) > 0) && k.stream.log.Leads() {
		k.store()
		k.awaitStore()
	}
	return !k.progress.failed
}
