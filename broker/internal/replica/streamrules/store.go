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

// dropped is what the rules have dropped, and the log still shows.
type dropped struct {
	below   uint64 // all records below this offset
	records offsets.Set
}

// Stores reports whether the log gets all that the index drops. Otherwise it may show records to its readers of which the index does not know.
func (s *Stream) Stores() bool {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	return s.storesLocked(s.Rules())
}

// Removable reports whether no record that a newer one of its key has replaced could come back after Remove. It knows the records of the last Look.
func (s *Stream) Removable() bool {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	r := s.Rules()
	return r.stream.KeepLatest == 0 || r.Stores() && !s.keyed
}

func (s *Stream) storesLocked(r *Rules) bool {
	return r.Stores() && !s.keyed && s.log.Removes()
}

// dropped returns what may be stored now. Records that are too old are in it only with aged: they stay too old for as long as the rules stay.
func (s *Stream) dropped(from uint64, aged bool) (d dropped, err error) {
	r := s.Rules()
	_, trusted := s.log.Now()
	err = s.LookFrom(min(from, r.removalNeeds()), func(x *subjectindex.Index) {
		if !s.storesLocked(r) {
			return
		}
		d.below = s.counted
		if aged && trusted {
			d.below = x.Deleted
		}
		if trusted || !r.TTL {
			d.records = x.Unstored()
			s.due = false
		}
	})
	return d, err
}

// save stores d. remove is Stream.store, or does the same for a client.
func (s *Stream) save(d dropped, remove func(offsets.Set) error) (err error) {
	if start, _, _ := s.log.Bounds(); d.below > start {
		if err = s.log.MoveStart(d.below); err == nil && s.Rules().Consumed() { // a standby has no limits of its own
			err = s.log.Consume(offsets.Set{{End: d.below}})
		}
	}
	if err == nil {
		err = remove(d.records)
	}
	if err != nil {
		s.Mu.Lock()
		defer s.Mu.Unlock()
		s.due = true
	}
	return err
}

// store removes records by the rules.
func (s *Stream) store(records offsets.Set) error {
	if s.Rules().Consumed() {
		return s.log.Consume(records)
	}
	return s.log.Remove(records)
}

// StoreDropped stores all that the rules have dropped. The leader calls it before the rules change, and before records are erased.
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
	d, err := s.dropped(from, true)
	if err != nil {
		return err
	}
	return s.save(d, s.store)
}

// Remove has remove take records from the log, together with those that the rules have dropped.
func (s *Stream) Remove(records offsets.Set, remove func(offsets.Set) error) error {
	if s.Rules().Consumed() { // a standby does not follow what a client removes
		if err := s.remove(nil, s.store); err != nil {
			return err
		}
	}
	return s.remove(records, remove)
}

func (s *Stream) remove(records offsets.Set, remove func(offsets.Set) error) error {
	d, err := s.dropped(End, s.Rules().Markers > 0)
	if err != nil {
		return err
	}
	d.records = offsets.Union(d.records, records)
	return s.save(d, remove)
}

// The errors of StoreReplaced.
var (
	errKeyed = &wire.Error{Code: wire.CodeUnsupported, Message: fmt.Sprintf(
		"other clients use the stream as a KV bucket or a compacted topic, so max_msgs_per_subject stays between 1 and %d: use a new stream", wire.MaxKeepLatest)}
	errClock = &wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, RetryAfter: time.Second,
		Message: "the stream was not changed, because its leader does not trust its clock: `tidewire why` says more"}
)

// StoreReplaced removes all records that a compacted stream does not hold. The leader calls it before compaction ends.
//
// Each replica compacts by itself. So another one may still have a record that is gone here, and would show it afterwards. The index
// has never seen such a record, and StoreDropped does not know it.
func (s *Stream) StoreReplaced() error {
	if _, trusted := s.log.Now(); !trusted { // the index may lack records that have not expired
		return errClock
	}
	var gone offsets.Set
	stores := false
	err := s.Look(func(x *subjectindex.Index) { stores, gone = s.storesLocked(s.Rules()), x.Absent() })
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

// tendPause is the shortest time between two rounds of Tend, so that records which expire one after the other share entries.
const tendPause = 100 * time.Millisecond

// Due reports whether Tend may have something to do.
func (s *Stream) Due() bool { return s.wanted.Load() || s.needsTending() }

func (s *Stream) needsTending() bool {
	if !s.log.Leads() {
		return false
	}
	s.Mu.Lock()
	defer s.Mu.Unlock()
	r := s.Rules()
	return r.Tended() || s.due && r.Stores()
}

// Tend publishes markers, stores what the rules have dropped, and frees the disk. It goes on while records expire within TendEvery. Only one
// goroutine at a time may call it.
func (s *Stream) Tend(ctx context.Context, publish Publish) error {
	if s.wanted.Swap(false) && s.mayFit() && isFull(s.coverBeside(0)) { // after another error, the next Estimate asks again
		now, _ := s.log.Now()
		s.tooLarge.Store(now.UnixMilli())
	}
	for needed := s.needsTending(); needed && s.log.Leads(); {
		r := s.Rules()
		if err := s.tend(ctx, publish, r); err != nil {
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

func (s *Stream) tend(ctx context.Context, publish Publish, r *Rules) error {
	for again := r.Markers > 0; again; {
		var err error
		if again, err = s.mark(ctx, publish, r); err != nil {
			return err
		}
	}
	if err := s.reviewInterest(0); err != nil {
		return err
	}
	_, trusted := s.log.Now()
	var due, unmarked bool
	var lost, oldest uint64
	err := s.Look(func(x *subjectindex.Index) {
		due = s.due
		unmarked = len(s.expiry.unmarked) > 0
		lost = s.counted
		oldest = s.counted
		if trusted {
			lost, oldest = x.Deleted, x.Deleted
		}
		if r.Consumed() && lost == x.Deleted && (trusted || !r.TTL) {
			oldest = x.OldestOrLost()
		}
	})
	if err != nil || unmarked { // a new leader has to find the records that need markers
		return err
	}
	if due || r.consumesHistory() { // see RemovesReplaced
		if err := s.remove(nil, s.store); err != nil {
			return err
		}
	}
	return s.log.Free(lost, oldest)
}
