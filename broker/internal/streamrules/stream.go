package streamrules

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/broker/internal/memory"
	"github.com/tidewire/tidewire/broker/internal/subjectindex"
	"github.com/tidewire/tidewire/internal/offsets"
	"github.com/tidewire/tidewire/proto/wire"
)

// RollupHeader has a record replace the older ones: those of its subject (sub), or all.
const RollupHeader = "Nats-Rollup"

// Stream knows which records a stream holds. It is safe for concurrent use.
type Stream struct {
	log    Store
	term   uint64 // Store.Term when it was opened
	closed atomic.Bool
	memory *memory.Account
	rules  atomic.Pointer[Rules]

	// doubted is a minute before the last untrusted time by which records may have expired, in Unix ms. If the clock
	// goes back below it, the index lacks records that must stay.
	doubted atomic.Int64

	// Deleting is set if the stream keeps the newest records of each key, and has records that are deletions or become some when they expire.
	Deleting atomic.Bool

	reading  sync.Mutex // held while the index is brought up to date; taken before Mu; guards the fields below
	reader   Reader     // nil: the index was never needed
	stop     func()     // ends FollowRemovals
	erasures uint64     // Store.Erasures when the index last had all of them

	Mu       sync.Mutex          // guards the fields below
	Index    *subjectindex.Index // only Look brings it up to date
	looked   bool
	lastTime int64  // of the newest record that the index has got, Unix ms
	counted  uint64 // the limits by size and number have dropped all records below this offset
	keyed    bool   // records replace each other by their keys, which the index does not know
	due      bool   // Tend has to store what was dropped
	expiry   expiry
	interest interest

	removed struct { // records that are removed, and may still be in the index
		sync.Mutex
		offsets.Set
	}
	room room
}

// close ends a read that is under way, and releases what the Stream holds.
func (s *Stream) close() {
	s.closed.Store(true)
	s.reading.Lock()
	defer s.reading.Unlock()
	s.memory.Close()
	if s.reader != nil {
		s.reader.Close()
		s.stop()
	}
}

// Stale reports whether Streams.Of opens another Stream: the replica is gone or was elected, or a wrong clock was set back.
func (s *Stream) Stale() bool {
	if s.doubted.Load() != 0 {
		if now, _ := s.log.Now(); now.UnixMilli() < s.doubted.Load() {
			s.closed.Store(true)
		}
	}
	return s.closed.Load() || s.log.Gone() || s.log.Term() != s.term
}

// Rules returns the present rules. It parses them only after they have changed.
func (s *Stream) Rules() *Rules {
	st, r := s.log.Stream(), s.rules.Load()
	if r == nil || r.stream != st {
		r = RulesOf(st)
		s.rules.Store(r)
	}
	return r
}

// Looked reports whether the index is in use.
func (s *Stream) Looked() bool {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	return s.looked
}

// LastTime returns when the newest record was stored, in Unix ms, even if it was dropped; 0 if the index has got none.
func (s *Stream) LastTime() int64 {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	return s.lastTime
}

// StoredAt returns when the age of a record begins, in Unix ms. stamp is Record.Stored.
func (s *Stream) StoredAt(offset uint64, stamp int64) int64 {
	now, _ := s.log.Now()
	return s.log.StoredAt(offset, stamp, now.UnixMilli())
}

// bounds returns the offsets of the log's first record, of the first one that is not too old, and after the last one.
func (s *Stream) bounds(r *Rules, now time.Time) (start, young, end uint64, err error) {
	start, end, _ = s.log.Bounds()
	if r.limits.MaxAge > 0 {
		young, err = s.log.OffsetAt(now.Add(-r.limits.MaxAge).UnixMilli())
		young = max(young, s.log.AgedBelow(r.limits.MaxAge))
	}
	return start, max(start, min(young, end)), end, err
}

// Estimate returns the offsets of the oldest record and after the newest one, without the index. It is right if only limits by age and number have
// dropped records.
func (s *Stream) Estimate() (first, end uint64, err error) {
	r := s.Rules()
	now, _ := s.log.Now()
	_, first, end, err = s.bounds(r, now)
	if most := r.limits.MaxRecords; most > 0 && end-first > most && !r.KeepsWhenFull() {
		first = end - most
	}
	return first, end, err
}

// ErrClosed is the error of a Stream that Streams has closed.
var ErrClosed = &wire.Error{Code: wire.CodeNotLeader, Bits: wire.ErrorRetriable, Message: "the stream has moved or was deleted: try again"}

// Look calls f with the index, which knows all committed records that the stream holds. f must not block.
//
// Errors: those of the log; *memory.FullError if there is no room for the newest records; ErrClosed.
func (s *Stream) Look(f func(*subjectindex.Index)) error {
	s.reading.Lock()
	defer s.reading.Unlock()
	r, x := s.Rules(), s.Index
	now, trusted := s.log.Now()
	if s.closed.Load() || now.UnixMilli() < s.doubted.Load() {
		return ErrClosed
	}
	if !trusted && r.Stores() && (r.TTL || r.limits.MaxAge > 0) {
		s.doubted.Store(now.Add(-time.Minute).UnixMilli())
	}
	start, young, end, err := s.bounds(r, now)
	if err != nil {
		return err
	}
	s.begin(r, start, young, end)
	s.forgetDismissed(r)
	s.setClock(now.UnixMilli())
	defer s.reader.Leave() // an erasure waits for every reader of the file
	if err = s.forgetErased(); err == nil {
		err = s.read(r, end)
	}
	s.Mu.Lock()
	defer s.Mu.Unlock()
	if err == nil {
		s.expire(r, now.UnixMilli())
		s.expireBelow(r, young)
		x.NoteDeleted(start, young)
	}
	s.limit(r)
	s.thin(r)
	x.Trim(x.Deleted)
	s.memory.Set(s.size())
	if err == nil {
		f(x)
	}
	return err
}

func (s *Stream) size() int64 { return s.Index.Size() + s.expiry.size() }

// begin prepares the index for new records.
func (s *Stream) begin(r *Rules, start, young, end uint64) {
	if s.reader == nil {
		s.reader, s.erasures, s.stop = s.log.Reader(start), s.log.Erasures(), s.log.FollowRemovals(s.noteRemoved)
	}
	s.removed.Lock()
	removed := s.removed.Set
	s.removed.Set = nil
	s.removed.Unlock()

	s.Mu.Lock()
	defer s.Mu.Unlock()
	x := s.Index
	x.NoteDropped(r.set && !s.keyed)
	for _, gone := range removed {
		x.Stored(gone)
	}
	first := start
	if r.Markers == 0 { // nobody needs the subjects of records that are too old
		first = young
	}
	x.NoteDeleted(start, first)
	x.Stored(offsets.Range{End: start})
	x.Trim(first)
	x.Keep(int(r.stream.KeepLatest))
	if s.looked = true; x.Next < end {
		s.learnInterest(r)
	}
}

// forgetDismissed ends the errors about offsets that a recovery has skipped, after an operator has dismissed the loss.
func (s *Stream) forgetDismissed(r *Rules) {
	if len(r.stream.Partitions) == 0 {
		return
	}
	for _, l := range r.stream.Partitions[0].Losses {
		s.Mu.Lock()
		if l.Skipped() && s.Index.LostIn(l.Start, l.End).Count > 0 {
			if _, err := s.log.At(l.End-1, func(*Record) {}); err == nil { // the log knows the current catalog
				s.Index.ForgetLost(l.Start, l.End)
			}
		}
		s.Mu.Unlock()
	}
}

func (s *Stream) noteRemoved(records offsets.Set) {
	s.removed.Lock()
	defer s.removed.Unlock()
	s.removed.Set = offsets.Union(s.removed.Set, records)
}

// read adds the records below end to the index.
func (s *Stream) read(r *Rules, end uint64) error {
	x := s.Index
	s.reader.Seek(x.Next)
	step := func() error {
		s.Mu.Lock()
		defer s.Mu.Unlock()
		if err := s.memory.Take(s.size() + subjectindex.SubjectBytes - s.memory.Held()); err != nil { // the records of one read come on top
			return err
		}
		next, err := s.reader.Next(func(rec *Record) {
			if rec.Offset >= x.Next && rec.Offset < end { // a consumer for later ones may be newer than what learnInterest knows
				s.add(r, rec)
			}
		})
		if errors.Is(err, ErrLost) && next > x.Next {
			x.PassLost(next)
			err = nil
		}
		x.Pass(min(next, end))
		x.Trim(x.Deleted)
		return err
	}
	for x.Next < end {
		if s.closed.Load() {
			return ErrClosed
		}
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// add adds a record, and drops what the rules drop then.
func (s *Stream) add(r *Rules, rec *Record) {
	x := s.Index
	s.expire(r, min(s.log.StoredAt(rec.Offset, rec.Stored, s.expiry.now), s.expiry.now))
	s.lastTime = rec.Stored
	h := headersOf(rec)
	if r.stream.KeepLatest > 0 && len(rec.Key) > 0 && !s.keyed {
		s.keyed = true
		x.NoteDropped(false)
	}
	if r.stream.KeepLatest > 0 && h.size > 0 && (rec.TTL() > 0 || h.deletes && len(rec.Value) == 0) {
		s.Deleting.Store(true)
	}
	if s.heeds(r) && !s.interest.matches(string(rec.Subject)) {
		x.Skip(rec.Offset)
		s.due = true
	} else {
		s.expect(r, rec, x.Add(rec.Offset, rec.Subject, Size(len(rec.Subject), h.size, len(rec.Key)+len(rec.Value))), &h)
		s.limit(r)
	}
	switch {
	case !r.Rollups:
	case string(h.rollup) == "all":
		for at := range x.In(0, rec.Offset) {
			s.drop(at)
		}
	case string(h.rollup) == "sub":
		for _, at := range x.Offsets(string(rec.Subject), rec.Offset) {
			s.drop(at)
		}
	}
}

// headers are those of a record that the rules need. They are valid as long as the record.
type headers struct {
	size            int
	rollup, ttl     []byte
	marker, deletes bool
}

func headersOf(rec *Record) (all headers) {
	if rec.HeaderCount() == 0 {
		return all
	}
	for h := range rec.Headers {
		all.size += HeaderSize(len(h.Name), len(h.Value))
		switch string(h.Name) {
		case RollupHeader:
			all.rollup = h.Value
		case TTLHeader:
			all.ttl = h.Value
		case markerHeader:
			all.marker = true
		case "KV-Operation":
			all.marker = all.marker || string(h.Value) == "PURGE"
		case wire.DeletedHeader:
			all.deletes = true
		}
	}
	return all
}

// drop drops a record that no other part of the node would remove.
func (s *Stream) drop(offset uint64) {
	s.Index.Drop(offset)
	s.due = true
}

// limit drops the oldest records of a stream that is beyond its limits by size and number.
func (s *Stream) limit(r *Rules) {
	for x := s.Index; !r.KeepsWhenFull() && r.exceeds(x.Seen, x.Bytes); {
		s.counted = x.Oldest() + 1
		x.NoteDeleted(0, s.counted)
		x.Hide(s.counted - 1)
	}
}

// thin does the same for a stream that keeps the newest records of each subject. The newest one stays in any case.
func (s *Stream) thin(r *Rules) {
	x := s.Index
	beyond := func() bool { return r.exceeds(x.Seen, x.Bytes) && x.Seen > uint64(len(x.ByName)) }
	if r.stream.KeepLatest == 0 || r.Discard == "new" || !beyond() {
		return
	}
	for at := range x.In(x.Oldest(), x.Next) {
		if x.Names[x.At(at)].Last != at {
			if x.Drop(at); !beyond() {
				return
			}
		}
	}
}

// forgetErased reads the log again if records were erased, and hides those that it lacks.
func (s *Stream) forgetErased() error {
	if s.log.Erasures() == s.erasures {
		return nil
	}
	x, erasures := s.Index, s.log.Erasures()
	s.Mu.Lock()
	at := x.Oldest()
	s.Mu.Unlock()
	for s.reader.Seek(at); at < x.Next; {
		s.Mu.Lock()
		next, err := s.reader.Next(func(rec *Record) {
			x.HideRange(at, rec.Offset)
			at = rec.Offset + 1
		})
		if err == nil {
			x.HideRange(at, next)
		}
		s.Mu.Unlock()
		if at = next; err != nil && !errors.Is(err, ErrLost) {
			return err
		}
	}
	s.erasures = erasures
	return nil
}
