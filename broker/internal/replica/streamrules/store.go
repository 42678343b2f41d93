package streamrules

import (
	"context"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/broker/internal/replica/subjectindex"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/proto/wire"
)

// The rules drop a record only from the index. This file makes such drops durable: it removes the records from the log,
// so that other replicas and readers of other protocols agree.

// dropped is the records that the rules have dropped, and that the log still shows.
type dropped struct {
	below   uint64 // all records below this offset
	records offsets.Set
}

// Stores reports whether all drops of the index are stored in the log. Otherwise the log may show its readers records
// that the index does not have.
func (s *Stream) Stores() bool {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	return s.storesLocked(s.Rules())
}

// Removable reports whether Remove is safe: no record that a newer one of its key has replaced could come back. It
// judges by the records of the last Look.
func (s *Stream) Removable() bool {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	r := s.Rules()
	if r.stream.KeepLatest == 0 {
		return true
	}
	return r.Stores() && !s.replacesByKey
}

func (s *Stream) storesLocked(r *Rules) bool {
	return r.Stores() && !s.replacesByKey && s.log.Removes()
}

// collectDrops returns the drops that may be stored now. It includes records past the maximum age only if withAged is
// true. Those rarely need to be stored, because they stay too old for as long as the rules do not change.
func (s *Stream) collectDrops(from uint64, withAged bool) (d dropped, err error) {
	r := s.Rules()
	_, trusted := s.log.Now()
	err = s.LookFrom(min(from, r.storeBeforeRemoval()), func(x *subjectindex.Index) {
		if !s.storesLocked(r) {
			return
		}
		// A stored drop is permanent, so drops that depend on the time need a trusted clock. The limits by size and
		// number do not. With times to live, any unstored drop may be an expiry, so all of them wait.
		d.below = s.limitDroppedBelow
		if withAged && trusted {
			d.below = x.Deleted
		}
		if trusted || !r.TTL {
			d.records = x.Unstored()
			s.hasUnstoredDrops = false
		}
	})
	return d, err
}

// saveDrops stores d in the log. remove is Stream.removeByRule, or the equivalent for a client's request.
func (s *Stream) saveDrops(d dropped, remove func(offsets.Set) error) (err error) {
	if start, _, _ := s.log.Bounds(); d.below > start {
		err = s.log.MoveStart(d.below)
		if err == nil && s.Rules().Consumed() { // a standby has no limits of its own
			err = s.log.Consume(offsets.Set{{End: d.below}})
		}
	}
	if err == nil {
		err = remove(d.records)
	}
	if err != nil {
		// collectDrops has cleared the flag. Set it again, so that Tend retries.
		s.Mu.Lock()
		defer s.Mu.Unlock()
		s.hasUnstoredDrops = true
	}
	return err
}

// removeByRule removes records that the rules have dropped from the log.
func (s *Stream) removeByRule(records offsets.Set) error {
	if s.Rules().Consumed() {
		return s.log.Consume(records)
	}
	return s.log.Remove(records)
}

// StoreDropped stores all that the rules have dropped. The leader calls it before the rules change, and before records
// are erased.
func (s *Stream) StoreDropped() error {
	if s.Rules().Tended() {
		return s.storeDropped(0)
	}
	return s.storeDropped(End)
}

func (s *Stream) storeDropped(from uint64) error {
	if !s.Stores() {
		return nil
	}
	const withAged = true
	d, err := s.collectDrops(from, withAged)
	if err != nil {
		return err
	}
	return s.saveDrops(d, s.removeByRule)
}

// Remove calls remove to take records from the log at a client's request. It also stores what the rules have dropped.
func (s *Stream) Remove(records offsets.Set, remove func(offsets.Set) error) error {
	if s.Rules().Consumed() { // a standby does not follow what a client removes
		if err := s.removeWithDrops(nil, s.removeByRule); err != nil {
			return err
		}
	}
	return s.removeWithDrops(records, remove)
}

// removeWithDrops calls remove for the records, together with those that the rules have dropped.
func (s *Stream) removeWithDrops(records offsets.Set, remove func(offsets.Set) error) error {
	withAged := s.Rules().Markers > 0
	d, err := s.collectDrops(End, withAged)
	if err != nil {
		return err
	}
	d.records = offsets.Union(d.records, records)
	return s.saveDrops(d, remove)
}

// The errors of StoreReplaced.
var (
	errKeyed = &wire.Error{
		Code: wire.CodeUnsupported,
		Message: fmt.Sprintf(
			"other clients use the stream as a KV bucket or a compacted topic, so max_msgs_per_subject stays between 1 and %d: use a new stream", wire.MaxKeepLatest),
	}
	errClock = &wire.Error{
		Code:       wire.CodeOverloaded,
		Bits:       wire.ErrorRetriable,
		RetryAfter: time.Second,
		Message:    "the stream was not changed, because its leader does not trust its clock: `tidewire why` says more",
	}
)

// StoreReplaced removes all records that a compacted stream does not hold. The leader calls it before compaction ends.
//
// Each replica compacts by itself. So another one may still have a record that is gone here, and would show it
// afterwards. The index has never seen such a record, and StoreDropped does not know it.
func (s *Stream) StoreReplaced() error {
	if _, trusted := s.log.Now(); !trusted { // the index may lack records that have not expired
		return errClock
	}
	var gone offsets.Set
	stores := false
	err := s.Look(func(x *subjectindex.Index) {
		stores = s.storesLocked(s.Rules())
		gone = x.Absent()
	})
	if err != nil {
		return err
	}
	if !stores {
		return errKeyed
	}
	return s.Remove(gone, s.log.Remove)
}

// TendEvery is how often the leader calls Tend.
const TendEvery = time.Second

// tendPause is the shortest time between two rounds of Tend, so that records which expire one after the other share
// entries.
const tendPause = 100 * time.Millisecond

// Due reports whether Tend may have something to do.
func (s *Stream) Due() bool { return s.fullIndexWanted.Load() || s.needsTending() }

func (s *Stream) needsTending() bool {
	if !s.log.Leads() {
		return false
	}
	s.Mu.Lock()
	defer s.Mu.Unlock()
	r := s.Rules()
	if r.Tended() {
		return true
	}
	return s.hasUnstoredDrops && r.Stores()
}

// Tend does the background work of a stream: it publishes delete markers, stores what the rules have dropped, and frees
// disk space. It continues while the next record expires within TendEvery. Only one goroutine at a time may call it.
func (s *Stream) Tend(ctx context.Context, publish Publish) error {
	// After another error, the next Estimate asks again.
	if s.fullIndexWanted.Swap(false) && s.mayFit() && isFull(s.coverConcurrently(0)) {
		now, _ := s.log.Now()
		s.tooLargeAt.Store(now.UnixMilli())
	}
	for needed := s.needsTending(); needed && s.log.Leads(); {
		r := s.Rules()
		if err := s.tendOnce(ctx, publish, r); err != nil {
			return err
		}
		next := s.nextExpiry(r)
		now, _ := s.log.Now()
		wait := time.UnixMilli(next).Sub(now)
		if next == 0 || wait > TendEvery {
			break
		}
		if !backoff.Sleep(ctx, max(wait, tendPause)) {
			return nil
		}
	}
	return nil
}

// tendOnce is one round of Tend.
func (s *Stream) tendOnce(ctx context.Context, publish Publish, r *Rules) error {
	for again := r.Markers > 0; again; {
		var err error
		again, err = s.publishMarkers(ctx, publish, r)
		if err != nil {
			return err
		}
	}
	if err := s.reviewInterest(0); err != nil {
		return err
	}
	_, trusted := s.log.Now()
	var hasDrops, unmarked bool
	var removedFrom, oldestKept uint64
	err := s.Look(func(x *subjectindex.Index) {
		hasDrops = s.hasUnstoredDrops
		unmarked = len(s.expiry.unmarked) > 0
		// The segments below oldestKept can be deleted. The records below removedFrom count as lost for consumers that
		// have not acked them. What a maximum age has dropped counts only if the clock is trusted.
		removedFrom = s.limitDroppedBelow
		oldestKept = s.limitDroppedBelow
		if trusted {
			removedFrom = x.Deleted
			oldestKept = x.Deleted
		}
		if r.Consumed() && removedFrom == x.Deleted && (trusted || !r.TTL) {
			oldestKept = x.OldestOrLost()
		}
	})
	if err != nil || unmarked { // a new leader has to find the records that need markers
		return err
	}
	if hasDrops || r.consumesHistory() { // see RemovesReplaced
		if err := s.removeWithDrops(nil, s.removeByRule); err != nil {
			return err
		}
	}
	return s.log.Free(removedFrom, oldestKept)
}
