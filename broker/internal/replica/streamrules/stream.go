package streamrules

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/replica/subjectindex"
	"github.com/tidewire/tidewire/internal/interop/natssize"
	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/proto/wire"
)

// RollupHeader makes a record replace older ones: with the value "sub" those of its subject, and with "all" all.
const RollupHeader = "Nats-Rollup"

// Stream knows which records a stream with one partition holds under the rules of NATS, such as a limit for each
// subject. It reads the log into an index, and drops from the index what the rules remove. It is safe for concurrent
// use.
type Stream struct {
	log       Store
	term      uint64 // Store.Term when it was opened
	compacted bool   // the stream was compacted when it was opened
	closed    atomic.Bool
	budget    *memory.Budget
	rules     atomic.Pointer[Rules]

	// minValidTime is in Unix ms, or 0. If records have expired by a clock that is not trusted, it is a minute before
	// the time of that clock. If the clock then goes back below it, the index lacks records that must stay, and the
	// Stream is stale.
	minValidTime atomic.Int64

	// Deleting is set if the stream is compacted, and has tombstones, or records that become tombstones when they
	// expire.
	Deleting atomic.Bool

	from            atomic.Uint64 // Index.From; it only falls
	fullIndexWanted atomic.Bool   // Estimate asks Tend to index the entire stream
	tooLargeAt      atomic.Int64  // when Tend last failed to do that for lack of memory, in Unix ms

	idle     atomic.Int32 // calls of Streams.Sweep since the last use
	building atomic.Int32 // running calls of finishBuild

	buildStart sync.Mutex // held to start a build, and throughout coverAlone; guards refused; taken before reading
	refused    refusal
	replaces   *memory.Account // if set, this build counts only what it needs beyond that account

	// reading is held while the index is brought up to date. It is taken after that of a build, and before Mu.
	reading sync.Mutex
	Mu      sync.Mutex          // guards Index and builds
	Index   *subjectindex.Index // only Look and LookFrom bring it up to date
	builds  []*Stream           // see Cover
	scan
	room inFlight
}

// scan is the state of reading the log into an index.
type scan struct {
	// Stream.reading guards these fields.
	memory   *memory.Account
	reader   Reader // nil: the index was never needed
	stop     func() // ends FollowRemovals
	erasures uint64 // Store.Erasures when the index last had all of them
	removed  *removed

	// Stream.Mu guards these fields.
	lastTime          int64  // of the newest record that the index has got, Unix ms
	limitDroppedBelow uint64 // the limits by size and number have dropped all records below this offset
	replacesByKey     bool   // the stream is compacted by keys, which the index does not know
	hasUnstoredDrops  bool   // Tend has to store what was dropped
	expiry            expiry
	interest          interest
}

// removed collects the offsets that were removed from the log, until the index hides them.
type removed struct {
	sync.Mutex
	offsets.Set
}

func (r *removed) add(records offsets.Set) {
	r.Lock()
	defer r.Unlock()
	r.Set = offsets.Union(r.Set, records)
}

// open returns a Stream whose index will begin at an offset. It reads nothing yet.
func open(log Store, budget *memory.Budget, from uint64) *Stream {
	st := log.Stream()
	s := &Stream{
		log:       log,
		term:      log.Term(),
		compacted: st.KeepLatest > 0,
		budget:    budget,
		Index:     subjectindex.New(0, RulesOf(st).perSubject()),
		memory:    budget.Open(),
		removed:   new(removed),
	}
	s.from.Store(from)
	return s
}

// close ends a read that is under way, and releases what the Stream holds.
func (s *Stream) close() {
	s.closed.Store(true)
	s.closeBuilds(0)
	s.reading.Lock()
	defer s.reading.Unlock()
	s.memory.Close()
	if s.reader != nil {
		s.reader.Close()
		s.stop()
		s.reader = nil
	}
}

// Stale reports whether the caller must get a new Stream from Streams.Of. That is so if the replica is gone or was
// elected again, a wrong clock was set back, compaction was turned on or off, or the Stream was closed as unused.
func (s *Stream) Stale() bool {
	if s.minValidTime.Load() != 0 {
		if now, _ := s.log.Now(); now.UnixMilli() < s.minValidTime.Load() {
			s.closed.Store(true)
		}
	}
	return s.closed.Load() || s.log.Gone() || s.log.Term() != s.term || s.compacted != (s.log.Stream().KeepLatest > 0)
}

// Rules returns the present rules. It parses them only after they have changed.
func (s *Stream) Rules() *Rules {
	st := s.log.Stream()
	r := s.rules.Load()
	if r == nil || r.stream != st {
		r = RulesOf(st)
		s.rules.Store(r)
	}
	return r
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

// logState is a snapshot of the log's bounds, the rules and the time. The index is updated to one such snapshot.
type logState struct {
	rules          *Rules
	now            int64  // Unix ms
	start          uint64 // the log's first record
	firstUnexpired uint64 // the first record that is within the maximum age
	end            uint64 // after the last record
	bytes          int64  // of the log
}

// currentState returns the current logState.
func (s *Stream) currentState() (state logState, err error) {
	r := s.Rules()
	now, trusted := s.log.Now()
	if s.closed.Load() || now.UnixMilli() < s.minValidTime.Load() {
		return state, ErrClosed
	}
	// Records are about to expire by a clock that may be wrong. Remember its time, so that the Stream becomes stale if
	// the clock is set back; see minValidTime.
	if !trusted && r.Stores() && (r.TTL || r.limits.MaxAge > 0) {
		s.minValidTime.Store(now.Add(-time.Minute).UnixMilli())
	}
	state.start, state.end, state.bytes = s.log.Bounds()
	if r.limits.MaxAge > 0 {
		state.firstUnexpired, err = s.log.OffsetAt(now.Add(-r.limits.MaxAge).UnixMilli())
		state.firstUnexpired = max(state.firstUnexpired, s.log.AgedBelow(r.limits.MaxAge))
	}
	state.rules = r
	state.now = now.UnixMilli()
	state.firstUnexpired = max(state.start, min(state.firstUnexpired, state.end))
	return state, err
}

// ErrClosed is the error of a Stream that Streams has closed.
var ErrClosed = &wire.Error{
	Code:    wire.CodeNotLeader,
	Bits:    wire.ErrorRetriable,
	Message: "the stream has moved or was deleted: try again",
}

// Look calls f with the index, which knows all committed records that the stream holds. f must not block.
//
// Errors: those of the log; *memory.FullError if there is no room for the newest records; ErrClosed.
func (s *Stream) Look(f func(*subjectindex.Index)) error { return s.LookFrom(0, f) }

// LookFrom does what Look does, for a caller that needs no record below an offset. f may be nil.
func (s *Stream) LookFrom(from uint64, f func(*subjectindex.Index)) error {
	if err := s.Cover(from); err != nil {
		return err
	}
	s.reading.Lock()
	defer s.reading.Unlock()
	state, err := s.currentState()
	if err != nil {
		return err
	}
	return s.update(state, f)
}

// update brings the index up to state, and calls f unless it is nil. The caller holds reading.
func (s *Stream) update(state logState, f func(*subjectindex.Index)) (err error) {
	if s.closed.Load() {
		return ErrClosed
	}
	r := state.rules
	x := s.Index
	s.prepareRead(r, state.start, state.firstUnexpired, state.end)
	s.forgetDismissed(r)
	s.setClock(state.now)
	defer s.reader.Leave() // an erasure waits for every reader of the file
	err = s.forgetErased()
	if err == nil {
		err = s.read(r, state.end)
	}
	s.Mu.Lock()
	defer s.Mu.Unlock()
	// Expire only after a complete read, and call f only then: after an error, the index lacks the newest records.
	if err == nil {
		s.expire(r, state.now)
		s.expireBelow(r, state.firstUnexpired)
		x.NoteDeleted(state.start, state.firstUnexpired)
	}
	s.applyLimits(r)
	s.applyLimitsToHistory(r)
	x.Trim(x.Deleted)
	s.memory.Set(s.memoryBytes())
	if err == nil && f != nil {
		f(x)
	}
	return err
}

// memoryBytes returns how many bytes the Stream is charged in its account.
func (s *Stream) memoryBytes() int64 {
	size := s.Index.Size() + s.expiry.size()
	if s.replaces != nil {
		size -= min(size, s.replaces.Held())
	}
	return size
}

// prepareRead applies removals, the new log start and changed rules to the index, before it reads new records.
func (s *Stream) prepareRead(r *Rules, start, firstUnexpired, end uint64) {
	if s.reader == nil {
		// The first call opens the reader, and subscribes to the removals.
		s.reader = s.log.Reader(start)
		s.erasures = s.log.Erasures()
		s.stop = s.log.FollowRemovals(s.removed.add)
	}
	s.removed.Lock()
	removed := s.removed.Set
	s.removed.Set = nil
	s.removed.Unlock()

	s.Mu.Lock()
	defer s.Mu.Unlock()
	x := s.Index
	x.Skipped = s.log.Skipped()
	if x.Skipped != nil {
		x.Missed = s.log.Missed
	}
	x.NoteDropped(r.configured && !s.replacesByKey)
	// The log has these removals, so they no longer count as drops that have to be stored.
	for _, gone := range removed {
		x.Stored(gone)
	}
	first := start
	if r.Markers == 0 { // nobody needs the subjects of records that are too old
		first = firstUnexpired
	}
	x.NoteDeleted(start, first)
	x.Stored(offsets.Range{End: start})
	x.Trim(first)
	x.From = min(s.from.Load(), end)
	// The index reaches back to the log start, so it covers the entire stream. From is 0 in that case.
	if x.From <= start {
		x.From = 0
	}
	s.from.Store(x.From)
	x.Pass(x.From)
	if s.compacted == (r.stream.KeepLatest > 0) { // otherwise the Stream is stale, and may not have looked for keys
		if x.Keep(r.perSubject()) && r.Trims() {
			s.hasUnstoredDrops = true
		}
	}
	if x.Next < end {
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

// read adds the records below end to the index.
func (s *Stream) read(r *Rules, end uint64) error {
	x := s.Index
	s.reader.Seek(x.Next)
	step := func() error {
		s.Mu.Lock()
		defer s.Mu.Unlock()
		// Reserve memory for the index as it is. The records of this read are charged in the next step.
		if err := s.memory.Take(s.memoryBytes() + subjectindex.SubjectBytes - s.memory.Held()); err != nil {
			return err
		}
		next, err := s.reader.Next(func(rec *Record) {
			// Leave out the records from end on: a consumer that wants them may be newer than what learnInterest knows.
			if rec.Offset >= x.Next && rec.Offset < end {
				s.add(r, rec)
			}
		})
		if errors.Is(err, ErrLost) && next > x.Next {
			// The records up to next are lost, and their subjects are unknown. Note that, and read on after them.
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
	// First drop what had expired when this record arrived, so that the limits decide as they did then.
	arrival := s.log.StoredAt(rec.Offset, rec.Stored, s.expiry.now)
	s.expire(r, min(arrival, s.expiry.now))
	s.lastTime = rec.Stored
	h := headersOf(rec)
	if r.stream.KeepLatest > 0 && rec.HasKey() && !s.replacesByKey {
		// Compaction replaces records by their keys, and the index knows only subjects. So from the first key on, the
		// drops of the index are not stored in the log.
		s.replacesByKey = true
		x.NoteDropped(false)
	}
	if s.replacesByKey && !r.configured { // all keys may have one subject, and no NATS client has asked for a limit by subject
		x.KeepAll()
	}
	if r.stream.KeepLatest > 0 && h.size > 0 {
		isTombstone := h.deletes && len(rec.Value) == 0
		if rec.TTL() > 0 || isTombstone {
			s.Deleting.Store(true)
		}
	}
	if s.enforcesInterest(r) && !s.interest.matches(string(rec.Subject)) {
		// No consumer wants this subject, so an interest stream does not hold the record.
		x.Skip(rec.Offset)
		s.hasUnstoredDrops = true
	} else {
		had := x.Seen
		size := natssize.Message(len(rec.Subject), h.size, len(rec.Key)+len(rec.Value))
		subject := x.Add(rec.Offset, rec.Subject, size)
		s.trackExpiry(r, rec, subject, &h)
		if r.Trims() && x.Seen == had { // the record has displaced an older one of its subject
			s.hasUnstoredDrops = true
		}
		s.applyLimits(r)
	}
	switch {
	// The stream does not allow rollups, and the header has no effect.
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
	tombstone       bool // it deletes a key for NATS clients
}

func headersOf(rec *Record) (all headers) {
	if rec.HeaderCount() == 0 {
		return all
	}
	for h := range rec.Headers {
		all.size += natssize.Header(len(h.Name), len(h.Value))
		switch string(h.Name) {
		case RollupHeader:
			all.rollup = h.Value
		case TTLHeader:
			all.ttl = h.Value
		case markerHeader:
			all.marker = true
			all.tombstone = true
		case "KV-Operation":
			all.marker = all.marker || string(h.Value) == "PURGE"
			all.tombstone = all.marker || string(h.Value) == "DEL"
		case wire.DeletedHeader:
			all.deletes = true
		}
	}
	return all
}

// drop drops a record from the index, and notes that Tend has to store that. No other part of the node would remove it.
func (s *Stream) drop(offset uint64) {
	s.Index.Drop(offset)
	s.hasUnstoredDrops = true
}

// applyLimits drops the oldest records of a stream that is beyond its limits by size and number.
func (s *Stream) applyLimits(r *Rules) {
	for x := s.Index; !r.KeepsWhenFull() && r.exceeds(x.Seen, x.Bytes); {
		s.limitDroppedBelow = x.Oldest() + 1
		s.hasUnstoredDrops = s.hasUnstoredDrops || r.Consumed()
		x.NoteDeleted(0, s.limitDroppedBelow)
		x.Hide(s.limitDroppedBelow - 1)
	}
}

// applyLimitsToHistory applies the limits by size and number to a compacted stream. It drops the oldest records, but
// never the newest one of a subject.
func (s *Stream) applyLimitsToHistory(r *Rules) {
	x := s.Index
	beyond := func() bool { return r.exceeds(x.Seen, x.Bytes) && x.Seen > uint64(len(x.ByName)) }
	if !r.limitsHistory() || !beyond() {
		return
	}
	for at := range x.In(x.Oldest(), x.Next) {
		if x.Names[x.At(at)].Last != at {
			x.Drop(at)
			if !beyond() {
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
	x := s.Index
	erasures := s.log.Erasures()
	s.Mu.Lock()
	at := x.Oldest()
	s.Mu.Unlock()
	// Walk the index and the log side by side. The offsets that the reader jumps over have no record any more.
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
		at = next
		if err != nil && !errors.Is(err, ErrLost) {
			// A lost range is no error here. Its records stay in the index, as nothing shows that they were erased.
			return err
		}
	}
	s.erasures = erasures
	return nil
}
