package nats

import (
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/consume/external"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/ledger"
)

// storeInterval is how long deliveries and acks may wait before they are stored. If the node fails meanwhile, those
// records are redelivered.
const storeInterval = 200 * time.Millisecond

// progress is the state of storing a consumer's ledger in its partition. At most one store is under way at a time.
type progress struct {
	due           time.Time   // when the next store begins; zero: nothing waits, or a store is under way
	failed        bool        // the last store has failed
	callbacks     []func()    // to be called after the next store
	callbackBytes int64       // the memory of callbacks
	storing       chan func() // delivers the function that finishes the running store; nil: none is running
}

// whenStored calls f once all earlier changes of the ledger are stored. If nothing has changed, a majority still has to
// confirm that this node leads. f holds the given bytes of memory; whenStored returns false if there is no room for them.
func (k *consumer) whenStored(bytes int64, f func()) bool {
	p := &k.progress
	if !k.ledger.Saves() {
		f()
		return true
	}
	// The first callback is always accepted, so that a consumer still answers when the node is short of memory.
	if len(p.callbacks) > 0 && k.state.Take(bytes) != nil {
		return false
	}
	p.callbacks = append(p.callbacks, f)
	p.callbackBytes += bytes
	return true
}

// flush begins to store the ledger's changes if they are urgent or due. Otherwise it schedules the store.
func (k *consumer) flush(now time.Time) {
	p := &k.progress
	if len(p.storing) > 0 {
		// The running store has ended: its goroutine has put the finishing function into the buffered channel.
		k.awaitStore()
	}
	acksRemoveRecords := k.stream.config().Retention != "limits"
	changed, urgent := k.ledger.Unsaved(acksRemoveRecords)
	urgent = urgent || len(p.callbacks) > 0
	isDue := !p.due.IsZero() && !p.due.After(now)
	switch {
	case p.storing != nil || (!changed && !urgent): // a store is running, or there is nothing to store
	case (urgent && !p.failed) || isDue:
		// After a failure, even urgent changes wait for the interval. Retrying in every round would spin.
		k.store()
	case p.due.IsZero():
		p.due = now.Add(storeInterval)
	}
}

// store stores the ledger's changes in the background.
func (k *consumer) store() {
	u := k.ledger.Take()
	id := k.id.Load()
	answers := k.progress.callbacks
	end := make(chan func(), 1)
	k.progress = progress{storing: end}
	k.stream.server.goroutines.Go(func() {
		cs := k.stream.storedConsumers()
		err := k.stream.rules.Acknowledged(cs.storedName(k.name), u.Acked, func() error {
			return cs.storeProgress(k.name, id, u)
		})
		// After a failure the callbacks are dropped, because they must not confirm changes that are not stored.
		if err == nil {
			for _, f := range answers {
				f()
			}
		}
		end <- func() { k.finishStore(u, err) }
		k.wake()
	})
}

// finishStore handles the result of a store, on the consumer's goroutine.
func (k *consumer) finishStore(u *ledger.Update, err error) {
	if errors.Is(err, external.ErrMoved) {
		// The consumer ends on this node. The client's next request finds it at its new place.
		k.ended = true
		return
	}
	k.progress.failed = err != nil
	if err != nil {
		k.log.Warn("a consumer's acks could not be stored", zap.Error(err))
		k.ledger.Return(u)
	}
}

// awaitStore waits for the running store, if there is one, and finishes it.
func (k *consumer) awaitStore() {
	if end := k.progress.storing; end != nil {
		k.progress.storing = nil
		finish := <-end
		finish()
	}
}

// storeNow stores the ledger's changes, and waits for the result. It returns false if the store has failed.
func (k *consumer) storeNow() bool {
	k.awaitStore()
	const acksAreUrgent = false
	changed, _ := k.ledger.Unsaved(acksAreUrgent)
	if (changed || len(k.progress.callbacks) > 0) && k.stream.log.Leads() {
		k.store()
		k.awaitStore()
	}
	return !k.progress.failed
}
