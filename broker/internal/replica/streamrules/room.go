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

// room counts the messages on their way to a stream that refuses new ones when it is full.
type room struct {
	mu       sync.Mutex // taken before Stream.reading
	messages uint64
	bytes    uint64
	subjects map[string]uint64
}

// Admit refuses a message of this Size if the stream is full. Otherwise the caller calls release when the message is answered.
func (s *Stream) Admit(subject string, size uint32, rollsUp bool) (release func(), err error) {
	r := s.Rules()
	way := &s.room
	way.mu.Lock()
	defer way.mu.Unlock()
	start, end, _ := s.log.Bounds()
	most := s.log.Skipped().Records(start, end) // the stream holds no more records than the log
	if r.DiscardPer || r.limits.MaxBytes > 0 || r.exceeds(most+way.messages+1, 0) {
		var full error
		if err := s.Look(func(x *subjectindex.Index) { full = way.refusal(r, x, subject, uint64(size), rollsUp) }); err != nil {
			return nil, err
		}
		if full != nil && (!s.heeds(r) || (&interest{present: s.log.Consumers()}).matches(subject)) { // otherwise it needs no room
			return nil, full
		}
	}
	if way.subjects == nil {
		way.subjects = make(map[string]uint64)
	}
	way.messages++
	way.bytes += uint64(size)
	way.subjects[subject]++
	return func() {
		way.mu.Lock()
		defer way.mu.Unlock()
		way.messages--
		way.bytes -= uint64(size)
		way.subjects[subject]--
		if way.subjects[subject] == 0 {
			delete(way.subjects, subject)
		}
	}, nil
}

// refusal says why the stream has no room for a message. A message that replaces another one needs none, unless it is larger.
func (way *room) refusal(r *Rules, x *subjectindex.Index, subject string, size uint64, rollsUp bool) error {
	replaced, freed := x.Replaced(subject)
	switch {
	case r.DiscardPer && !rollsUp && x.Names[x.ByName[subject]].Count+way.subjects[subject] >= uint64(r.perSubject()):
		return ErrPerSubject
	case replaced == 0 && r.exceeds(x.Seen+way.messages+1, 0):
		return ErrMessages
	case size > freed && r.exceeds(0, x.Bytes+way.bytes+size):
		return ErrBytes
	}
	return nil
}
