package client

import (
	"cmp"
	"context"
	"errors"

	"github.com/tidewire/tidewire/internal/link"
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
	_, unanswered := w.compare(ctx, func(e KVEntry, failure error) bool {
		if err = failure; e.Deleted {
			delete(present, e.Key)
		} else if err == nil {
			present[e.Key] = e
		}
		return err == nil
	})
	w.order.live = true
	return present, cmp.Or(err, unanswered)
}

// follow yields the changes until the watch ends.
func (w *watcher) follow(ctx context.Context, yield func(KVEntry, error) bool) {
	for w.changes(ctx, yield) {
		if deletion, ok := w.expiring.take(ctx, w.kv); ok {
			if w.values.note(deletion); !yield(deletion, nil) {
				return
			}
		}
		if w.values.due() && !w.recheck(ctx, yield) {
			return
		}
	}
}

// changes yields entries until a value may have expired, or recheck is due. It reports whether the watch continues.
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
	if !w.order.takes(r) {
		return true, false
	}
	e := w.order.stream.entryOf(r)
	w.values.note(e)
	expiresFirst = w.expiring.note(r, e.Revision)
	return yield(e, nil), expiresFirst
}

// recheck is compare for a running watch, which continues if that fails.
func (w *watcher) recheck(ctx context.Context, yield func(KVEntry, error) bool) (more bool) {
	more, err := w.compare(ctx, yield)
	if err != nil && ctx.Err() == nil {
		w.kv.c.cfg.logger.Warn("a watch could not look for deletions that it has missed, and tries again later", "bucket", w.kv.name, "error", err)
		w.values.compareAfter(recheckRetry)
	}
	return more
}

// compare yields the entries up to the current end of the bucket, and then the changes that the watch has missed. It
// yields the errors of the subscription, and returns timeouts and the errors of the listing.
func (w *watcher) compare(ctx context.Context, yield func(KVEntry, error) bool) (more bool, err error) {
	w.values.compareAfter(recheckAfter)
	if more, err := w.catchUp(ctx, yield); !more || err != nil {
		return more, err
	}
	asking, cancel := w.asking(ctx)
	missed, err := w.values.missing(asking, w.kv)
	if cancel(); len(missed) == 0 {
		return true, err
	}
	// A listing is no snapshot: it can lack a key that changes meanwhile. The subscription has that change.
	if more, err := w.catchUp(ctx, yield); !more || err != nil {
		return more, err
	}
	for _, e := range missed {
		if !w.values.current(e) {
			continue
		}
		if w.expiring.forget(e.Key); e.record != nil {
			w.expiring.note(e.record, e.Revision)
		}
		if w.values.note(e.KVEntry); !yield(e.KVEntry, nil) {
			return false, nil
		}
	}
	return true, nil
}

// catchUp yields the entries up to the current end of the bucket.
func (w *watcher) catchUp(ctx context.Context, yield func(KVEntry, error) bool) (more bool, err error) {
	asking, cancel := w.asking(ctx)
	defer cancel()
	for rec, err := range w.sub.CatchUp(asking) {
		switch {
		case err == nil:
			noteProgress(asking)
			more, _ = w.take(&rec, yield)
		case asking.Err() != nil:
			return true, err
		default:
			more = yield(KVEntry{}, err)
		}
		if !more {
			return false, nil
		}
	}
	return true, nil
}

var errSilentPartition = errors.New("tidewire: a partition does not answer")

// asking returns the context for a step of compare. Only a new watch waits for a partition that is down.
func (w *watcher) asking(ctx context.Context) (context.Context, context.CancelFunc) {
	if !w.order.live {
		return context.WithCancel(ctx)
	}
	return link.WithStallTimeout(ctx, recheckPatience, errSilentPartition)
}
