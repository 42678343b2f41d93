package client

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/proto/wire"
)

// watcher turns the records of a subscription into the entries of KV.Watch.
//
// A value can vanish without a tombstone, so the watcher also yields deletions of its own. It finds them with timers
// for the values that expire (kvexpiry.go), and by comparing its keys with a listing of the bucket (kvmissed.go)
// whenever a node reports a removal (kvdoubts.go).
type watcher struct {
	kv       *KV
	sub      *Subscription
	order    *keyOrder // drops unwanted keys and outdated records
	expiring *expiries
	values   watchedValues // the keys that have a value, according to the entries yielded so far
	doubts   *doubts       // the partitions that need a comparison
	missed   missedChanges // what the running comparison has found, without the keys that have changed since
}

func newWatcher(kv *KV, st *stream, sub *Subscription, wanted func(key []byte) bool) *watcher {
	order := &keyOrder{stream: st, wanted: wanted, recent: make(map[string]keyVersion)}
	return &watcher{
		kv:       kv,
		sub:      sub,
		order:    order,
		expiring: newExpiries(),
		values:   make(watchedValues),
		doubts:   newDoubts(st.id),
	}
}

// currentValues reads what the subscription has now, and returns the value of each wanted key.
func (w *watcher) currentValues(ctx context.Context) (present map[string]KVEntry, err error) {
	present = make(map[string]KVEntry)
	_, compareErr := w.compare(ctx, w.doubts.scope(), func(e KVEntry, failure error) bool {
		err = failure
		if e.Deleted {
			delete(present, e.Key)
		} else if err == nil {
			present[e.Key] = e
		}
		return err == nil
	})
	w.order.live = true
	w.doubts.succeeded(0)
	return present, cmp.Or(err, compareErr)
}

// follow yields the changes until the watch ends.
func (w *watcher) follow(ctx context.Context, yield func(KVEntry, error) bool) {
	for w.yieldChanges(ctx, yield) {
		if deletion, ok := w.expiring.take(ctx, w.kv); ok {
			delete(w.values, deletion.Key)
			if !yield(deletion, nil) {
				return
			}
		}
		if w.doubts.due() && !w.recheck(ctx, yield) {
			return
		}
	}
}

var errWatchDue = errors.New("tidewire: a watch has to look for values that are gone")

// yieldChanges yields entries until a value may have expired, a comparison may be due, or the time of either has changed. It
// reports whether the watch continues.
func (w *watcher) yieldChanges(ctx context.Context, yield func(KVEntry, error) bool) (more bool) {
	due := earlier(w.expiring.next(), w.doubts.next())
	if !due.IsZero() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadlineCause(ctx, due, errWatchDue)
		defer cancel()
	}
	for rec, err := range w.sub.All(ctx) {
		switch {
		case errors.Is(err, errWatchDue), w.noteRemoval(err):
			// The watch has something to check. Return, so that follow can check it and compute a new deadline.
			return true
		case err != nil:
			if !yield(KVEntry{}, err) {
				return false
			}
		default:
			if more, expiresFirst := w.yieldRecord(&rec, yield); !more || expiresFirst || w.doubts.due() {
				return more
			}
		}
	}
	return false
}

// noteRemoval reports whether an error of the subscription only says that keys may be gone, and takes note of that.
func (w *watcher) noteRemoval(err error) bool {
	if notice, ok := errors.AsType[*removalsNotice](err); ok {
		maxAge := w.doubts.maxAge
		w.doubts.note(notice.Removals, w.values.hasBelow)
		// The age limit has changed, and with it the expiry time of every value.
		if w.doubts.maxAge != maxAge {
			for key, v := range w.values {
				w.expiring.note(key, v, w.doubts.maxAge)
			}
		}
		return true
	}
	if errors.Is(err, errRemovalsUnsupported) {
		w.doubts.noNotices = true
		return true
	}
	e, ok := errors.AsType[*Error](err)
	outOfRange := ok && e.Code == wire.CodeOffsetRange
	if !outOfRange || e.Err != nil || !e.HasPartition {
		return false
	}
	recordsDeleted := e.Detail == "" || e.Detail == wire.DetailTombstonesGone
	if recordsDeleted { // the deleted records may have had tombstones
		w.doubts.partitions[e.Partition] = true
	}
	return recordsDeleted
}

// yieldRecord yields the entry of a record, if the watch wants it. expiresFirst says that its value is now the next to expire,
// so the caller's deadline is out of date.
func (w *watcher) yieldRecord(r *Record, yield func(KVEntry, error) bool) (more, expiresFirst bool) {
	if !w.order.accepts(r) {
		return true, false
	}
	w.expiring.stored[r.Partition] = r.Stored()
	e := w.order.stream.entryOf(r)
	// This record is newer than what a running comparison has found for the key, so drop that finding.
	delete(w.missed, e.Key)
	if e.Deleted {
		w.forget(e.Key)
	} else {
		w.values[e.Key] = watchedValueOf(r, e.Revision)
		w.doubts.noteValue(r.Partition, r.Offset)
		expiresFirst = w.expiring.note(e.Key, w.values[e.Key], w.doubts.maxAge)
	}
	return yield(e, nil), expiresFirst
}

// forget notes that a key has no value.
func (w *watcher) forget(key string) {
	delete(w.values, key)
	w.expiring.forget(key)
}

// recheck runs compare for a watch that has already yielded its initial values. After a failure it schedules a retry.
func (w *watcher) recheck(ctx context.Context, yield func(KVEntry, error) bool) (more bool) {
	began := time.Now()
	doubted := w.doubts.scope()
	more, err := w.compare(ctx, doubted, yield)
	if err == nil {
		w.doubts.succeeded(time.Since(began))
		return more
	}
	if ctx.Err() == nil && w.doubts.retryPause == 0 {
		w.kv.c.cfg.logger.Warn("a watch could not look for deletions that it has missed, and tries again later",
			"bucket", w.kv.name, "error", err)
	}
	w.doubts.failed(doubted)
	return more
}

// compare yields the entries up to the current end of some partitions, and then the changes that the watch has missed
// there. It yields the errors of the subscription, and returns timeouts and the errors of the listing.
func (w *watcher) compare(ctx context.Context, in scope, yield func(KVEntry, error) bool) (more bool, err error) {
	defer func() { w.missed = nil }()
	if more, err := w.catchUp(ctx, in, yield); !more || err != nil {
		return more, err
	}
	// Clear the doubts before the listing. A notice that arrives later then puts its partition in doubt again.
	w.doubts.clearScope(in)
	if !w.order.live && len(w.values) == 0 {
		// A new watch that has seen no value cannot have missed a removal.
		return true, nil
	}
	err = w.withStallTimeout(ctx, func(ctx context.Context) (err error) {
		w.missed, err = w.values.differences(ctx, w.kv, keyChoice{key: w.order.wanted, partition: in.has})
		return err
	})
	if len(w.missed) == 0 {
		return true, err
	}
	// A listing is no snapshot: it can lack a key that changes meanwhile. The subscription has that change.
	if more, err := w.catchUp(ctx, in, yield); !more || err != nil {
		return more, err
	}
	if len(w.missed.partitionsWithValues()) > 0 {
		readValues := func(ctx context.Context) error { return w.missed.readValues(ctx, w.kv) }
		if err := w.withStallTimeout(ctx, readValues); err != nil {
			return true, err
		}
		// A key may also have changed while its value was read.
		if more, err := w.catchUp(ctx, in, yield); !more || err != nil {
			return more, err
		}
	}
	return w.yieldMissed(yield), nil
}

// yieldMissed yields the changes that compare has found.
func (w *watcher) yieldMissed(yield func(KVEntry, error) bool) (more bool) {
	more = true
	for _, key := range slices.Sorted(maps.Keys(w.missed)) {
		w.order.forget(key)
		if r := w.missed[key].record; r != nil {
			more, _ = w.yieldRecord(r, yield)
		} else if v, is := w.values[key]; is {
			w.forget(key)
			more = yield(v.deletion(key, time.Now()), nil)
		}
		if !more {
			break
		}
	}
	return more
}

// catchUp yields the entries up to the current end of some partitions.
func (w *watcher) catchUp(ctx context.Context, in scope, yield func(KVEntry, error) bool) (more bool, err error) {
	chosen := func(stream string, partition uint32) bool { return stream == w.kv.name && in.has(partition) }
	more = true
	err = w.withStallTimeout(ctx, func(ctx context.Context) error {
		for rec, err := range w.sub.catchUp(ctx, chosen) {
			switch {
			case err == nil:
				noteProgress(ctx)
				more, _ = w.yieldRecord(&rec, yield)
			case w.noteRemoval(err):
				// The notice is recorded in w.doubts, and the application does not see it.
			case ctx.Err() != nil:
				return err
			default:
				more = yield(KVEntry{}, err)
			}
			if !more {
				break
			}
		}
		return nil
	})
	return more, err
}

// recheckTimeout is how long a running watch delays its changes for a partition that does not answer.
const recheckTimeout = 5 * time.Second

var errSilentPartition = errors.New("tidewire: a partition does not answer")

// withStallTimeout runs a step of compare. A running watch gives up on a partition that is down; a new watch waits.
func (w *watcher) withStallTimeout(ctx context.Context, step func(context.Context) error) error {
	if w.order.live {
		var cancel context.CancelFunc
		ctx, cancel = link.WithStallTimeout(ctx, recheckTimeout, errSilentPartition)
		defer cancel()
	}
	return step(ctx)
}
