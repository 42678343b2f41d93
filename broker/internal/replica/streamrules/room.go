package streamrules

import (
	"errors"
	"sync"

	"github.com/tidewire/tidewire/broker/internal/replica/subjectindex"
)

// The errors of Admit.
var (
	ErrMessages   = errors.New("maximum messages exceeded")
	ErrBytes      = errors.New("maximum bytes exceeded")
	ErrPerSubject = errors.New("maximum messages per subject exceeded")
)

// inFlight counts the messages that were admitted but are not answered yet, for a stream that refuses new messages when
// it is full.
type inFlight struct {
	mu       sync.Mutex // taken before Stream.reading
	messages uint64
	bytes    uint64
	subjects map[string]uint64
}

// Admit returns an error if the stream is too full for a message of this size. Otherwise it reserves room, and the
// caller calls release when the message is answered. rollsUp says that the message replaces the older ones of its
// subject.
func (s *Stream) Admit(subject string, size uint32, rollsUp bool) (release func(), err error) {
	r := s.Rules()
	pending := &s.room
	pending.mu.Lock()
	defer pending.mu.Unlock()
	start, end, _ := s.log.Bounds()
	maxHeld := s.log.Skipped().Records(start, end) // the stream holds no more records than the log
	mayBeFull := r.DiscardPer || r.limits.MaxBytes > 0 || r.exceeds(maxHeld+pending.messages+1, 0)
	if mayBeFull { // only the index can tell
		var full error
		err := s.Look(func(x *subjectindex.Index) { full = pending.checkRoom(r, x, subject, uint64(size), rollsUp) })
		if err != nil {
			return nil, err
		}
		// A message that an interest stream drops at once needs no room.
		if full != nil && !s.dropsAtOnce(r, subject) {
			return nil, full
		}
	}
	if pending.subjects == nil {
		pending.subjects = make(map[string]uint64)
	}
	pending.messages++
	pending.bytes += uint64(size)
	pending.subjects[subject]++
	return func() {
		pending.mu.Lock()
		defer pending.mu.Unlock()
		pending.messages--
		pending.bytes -= uint64(size)
		pending.subjects[subject]--
		if pending.subjects[subject] == 0 {
			delete(pending.subjects, subject)
		}
	}, nil
}

// dropsAtOnce reports whether the stream keeps only records that a consumer wants, and none wants this subject.
func (s *Stream) dropsAtOnce(r *Rules, subject string) bool {
	if !s.enforcesInterest(r) {
		return false
	}
	current := interest{present: s.log.Consumers()}
	return !current.matches(subject)
}

// checkRoom returns an error if the stream has no room for a message. A message that replaces another one needs none,
// unless it is larger.
func (f *inFlight) checkRoom(r *Rules, x *subjectindex.Index, subject string, size uint64, rollsUp bool) error {
	replaced, freed := x.Replaced(subject)
	switch {
	case r.DiscardPer && !rollsUp && x.Names[x.ByName[subject]].Count+f.subjects[subject] >= uint64(r.perSubject()):
		return ErrPerSubject
	case replaced == 0 && r.exceeds(x.Seen+f.messages+1, 0):
		return ErrMessages
	case size > freed && r.exceeds(0, x.Bytes+f.bytes+size):
		return ErrBytes
	}
	return nil
}
