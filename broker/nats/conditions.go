package nats

import (
	"errors"
	"strconv"
	"time"

	"github.com/tidewire/tidewire/auth"
	client "github.com/tidewire/tidewire/client/go"
)

// expectations are what a publisher believes about a stream. Its message is stored only if all hold. nil: the publisher does not say.
type expectations struct {
	last        *uint64 // the sequence of the last message
	subjectLast *uint64 // the same among those with this message's subject; 0: there is none
	lastID      *string // the id of the last message
}

func parseExpectations(headers []client.Header) (e expectations, err error) {
	number := func(name string) *uint64 {
		value, ok := headerOf(headers, name)
		if !ok {
			return nil
		}
		n, bad := strconv.ParseUint(value, 10, 64)
		if bad != nil {
			err = refuse(400, 10003, "%s is %q, and not a number", name, value)
		}
		return &n
	}
	e.last, e.subjectLast = number(expectedLast), number(expectedSubjectLast)
	if id, _ := headerOf(headers, expectedLastID); id != "" {
		e.lastID = &id
	}
	return e, err
}

// looksBack reports whether the node has to look at the records before the message. Only the leader has all of them.
func (e expectations) looksBack() bool { return e.subjectLast != nil || e.lastID != nil }

func wrongLast(has uint64) error { return refuse(400, 10071, "wrong last sequence: %d", has) }

// failedCondition returns the sequence that the partition has found, if err says that a condition did not hold.
func failedCondition(err error) (has uint64, failed bool) {
	if e, ok := errors.AsType[*client.Error](err); ok && (errors.Is(e, client.ErrUnexpectedOffset) || errors.Is(e, client.ErrNewerRecord)) {
		return e.Value, true
	}
	return 0, false
}

// lastOf returns the sequence of the last message with a subject that clients can see, and the end of the log. It is 0 if there is none,
// or if the last one is a deletion.
func (s *stream) lastOf(subject string) (last, end uint64, err error) {
	err = s.look(func(x *index) {
		end = x.next
		if id := x.byName[subject]; id != 0 {
			last = sequence(x.names[id].last)
		}
	})
	if err == nil && last > 0 && s.deleting.Load() {
		_, err = s.log.At(last-1, func(r *Record) {
			if deletes(r.Record) {
				last = 0
			}
		})
	}
	return last, end, err
}

// publishIfNewest publishes under the condition that the last message of the subject has a sequence; 0: there is none. The stream keeps the newest
// messages of each subject, so the partition compares, with the messages in flight. But it also counts messages that have expired or were purged.
func (p *publication) publishIfNewest(s *stream, want uint64) {
	has, end, err := s.lastOf(p.Subject)
	switch {
	case err != nil:
		p.answer(client.Ack{}, err)
	case want > 0 && want <= end && has == 0:
		p.answer(client.Ack{}, wrongLast(0))
	case want > 0:
		p.publishIf(client.NewestAt(want-1), p.answer)
	case has > 0:
		p.publishIf(client.NoneYet(), p.answer)
	default:
		p.publishIf(client.NoneYet(), func(ack client.Ack, err error) {
			if hidden, failed := failedCondition(err); failed && hidden > 0 && hidden <= end {
				p.publishIf(client.NewestAt(hidden-1), p.answer)
				return
			}
			p.answer(ack, err)
		})
	}
}

// checkTime is for how long a message tries to get its place between those of other publishers.
const checkTime = 4 * time.Second

// publishChecked compares the expectations with the log, and publishes under the condition that the log has not grown since. If it has, it compares
// again. It returns after the answer.
func (p *publication) publishChecked(s *stream, e expectations) {
	s.checking.Lock() // otherwise such messages would keep taking each other's place
	defer s.checking.Unlock()
	for began := time.Now(); time.Since(began) < checkTime; {
		end, refusal := p.check(s, e)
		if _, wrong := errors.AsType[*apiError](refusal); refusal != nil && (!wrong || p.ID == "" || end == 0) {
			p.answer(client.Ack{}, refusal)
			return
		}
		if refusal != nil {
			end = 0 // this place is taken, so nothing is stored. But the answer tells whether the message is a duplicate.
		}
		var ack client.Ack
		answered := make(chan error, 1)
		p.publishIf(client.AtOffset(end), func(a client.Ack, err error) { ack = a; answered <- err })
		var err error
		select {
		case err = <-answered:
		case <-s.server.ctx.Done():
			p.answer(client.Ack{}, refuse(503, 10077, "the node is stopping, and does not know whether the message is stored"))
			return
		}
		switch _, failed := failedCondition(err); {
		case !failed:
			p.answer(ack, err)
			return
		case refusal != nil:
			p.answer(client.Ack{}, refusal)
			return
		}
	}
	p.answer(client.Ack{}, refuse(503, 10077, "other messages kept coming between the comparison and this one: try again. "+
		"That does not happen in a stream with max_msgs_per_subject"))
}

// check returns the end of the log, and an *apiError if an expectation does not hold there.
func (p *publication) check(s *stream, e expectations) (end uint64, err error) {
	last, end, err := s.lastOf(p.Subject)
	switch {
	case err != nil:
		return 0, err
	case e.subjectLast != nil && *e.subjectLast != last:
		return end, wrongLast(last)
	case e.last != nil && *e.last != end:
		return end, wrongLast(end)
	case e.lastID == nil:
		return end, nil
	}
	id, subject := "", ""
	if end > 0 {
		_, err = s.log.At(end-1, func(r *Record) {
			subject = string(r.Subject)
			for h := range r.Headers {
				if string(h.Name) == idHeader {
					id = string(h.Value)
				}
			}
		})
	}
	switch {
	case err != nil || id == *e.lastID:
		return end, err
	case id != "" && p.conn.may(auth.Read, "", subject) != nil: // the id is a part of that message
		return end, refuse(400, 10070, "wrong last msg ID")
	}
	return end, refuse(400, 10070, "wrong last msg ID: %s", id)
}
