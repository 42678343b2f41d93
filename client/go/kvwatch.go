package client

import (
	"context"
	"errors"
	"time"
)

// watcher turns the records of a subscription into the entries of KV.Watch.
type watcher struct {
	kv       *KV
	sub      *Subscription
	order    *keyOrder
	expiring *expiries
	values   *watchedValues
}

func newWatcher(kv *KV, st *stream, sub *Subscription, wanted func(*Record) bool) *watcher {
	order := &keyOrder{stream: st, wanted: wanted, recent: make(map[string]keyVersion)}
	return &watcher{kv: kv, sub: sub, order: order, expiring: newExpiries(), values: newWatchedValues()}
}

// present reads what the subscription has now, and returns the value of each wanted key.
func (w *watcher) present(ctx context.Context) (present map[string]KVEntry, err error) {
	present = make(map[string]KVEntry)
	w.catchUp(ctx, func(e KVEntry, failure error) bool {
		if err = failure; e.Deleted {
			delete(present, e.Key)
		} else if err == nil {
			present[e.Key] = e
		}
		return err == nil
	})
	w.order.live = true
	return present, err
}

// follow yields the changes until the watch ends.
func (w *watcher) follow(ctx context.Context, yield func(KVEntry, error) bool) {
	for w.changes(ctx, yield) {
		if deletion, ok := w.expiring.take(ctx, w.kv); ok {
			if w.values.note(deletion); !yield(deletion, nil) {
				return
			}
		}
		if w.values.due() && !w.catchUp(ctx, yield) {
			return
		}
	}
}

// changes yields entries until a value may have expired, or catchUp is due. It reports whether the watch continues.
func (w *watcher) changes(ctx context.Context, yield func(KVEntry, error) bool) (more bool) {
	waiting, cancel := w.expiring.untilNext(ctx)
	defer cancel()
	for rec, err := range w.sub.All(waiting) {
		switch {
		case errors.Is(err, errExpiryDue):
			return true
		case err != nil:
			if !yield(KVEntry{}, err) {
				return false
			}
		default:
			if more, expiresFirst := w.take(&rec, yield); !more || expiresFirst || w.values.due() {
				return more
			}
		}
	}
	return false
}

// take yields the entry of a record, if the watch wants it.
func (w *watcher) take(r *Record, yield func(KVEntry, error) bool) (more, expiresFirst bool) {
	if w.values.pass(r); !w.order.takes(r) {
		return true, false
	}
	e := w.order.stream.entryOf(r)
	w.values.note(e)
	expiresFirst = w.expiring.note(r, e.Revision)
	return yield(e, nil), expiresFirst
}

// catchUp yields the entries up to the current end of the bucket, and then the deletions that the watch has missed.
func (w *watcher) catchUp(ctx context.Context, yield func(KVEntry, error) bool) (more bool) {
	w.values.caughtUp = time.Now().Round(0)
	for rec, err := range w.sub.CatchUp(ctx) {
		if err != nil {
			more = yield(KVEntry{}, err) && ctx.Err() == nil
		} else {
			more, _ = w.take(&rec, yield)
		}
		if !more {
			return false
		}
	}
	deletions, err := w.values.missed(ctx, w.kv, w.order.stream)
	if err != nil {
		return yield(KVEntry{}, err) && ctx.Err() == nil
	}
	for _, e := range deletions {
		w.expiring.forget(e.Key)
		if w.values.note(e); !yield(e, nil) {
			return false
		}
	}
	return true
}
