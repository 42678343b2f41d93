package nats

import (
	"errors"
	"time"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/natscodec/protocol"
	client "github.com/tidewire/tidewire/client/go"
)

// publishIfNewest publishes under the condition that the last message of the subject has a sequence; 0: there is none. The stream keeps the newest
// messages of each subject, so the partition compares, with the messages in flight. But it also counts messages that have expired or were removed.
func (p *publication) publishIfNewest(s *stream, want uint64) {
	has, end, err := s.messages().LastOf(p.Subject, true)
	if err == nil && has < want && want <= end {
		err = jsapi.WrongLast(has)
	}
	if err != nil {
		p.answer(client.Ack{}, err)
		return
	}
	condition := client.NoneYet()
	if want > 0 {
		condition = client.NewestAt(want - 1)
	}
	p.publishIf(condition, func(ack client.Ack, err error) {
		switch hidden, failed := jsapi.FailedCondition(err); {
		case !failed || hidden <= has || hidden > end:
			p.answer(ack, err)
		case has == want:
			p.publishIf(client.NewestAt(hidden-1), p.answer)
		default:
			p.answer(ack, jsapi.WrongLast(has))
		}
	})
}

// checkTime is for how long a message tries to get its place between those of other publishers.
const checkTime = 4 * time.Second

// publishChecked compares the expectations with the log, and publishes under the condition that the log has not grown since. If it has, it compares
// again. It returns after the answer.
func (p *publication) publishChecked(s *stream, expected []jsapi.Expectations) {
	s.checking.Lock() // otherwise such messages would keep taking each other's place
	defer s.checking.Unlock()
	for began := time.Now(); time.Since(began) < checkTime; {
		end, refusal := p.check(s, expected[0])
		for i := 1; refusal == nil && i < len(expected); i++ { // if the log grows meanwhile, the condition fails
			_, refusal = p.check(s, expected[i])
		}
		if _, wrong := errors.AsType[*jsapi.Error](refusal); refusal != nil && (!wrong || p.ID == "" || end == 0) {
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
			p.answer(client.Ack{}, jsapi.Refuse(503, 10077, "the node is stopping, and does not know whether the message is stored"))
			return
		}
		switch _, failed := jsapi.FailedCondition(err); {
		case !failed:
			p.answer(ack, err)
			return
		case refusal != nil:
			p.answer(client.Ack{}, refusal)
			return
		}
	}
	p.answer(client.Ack{}, jsapi.Refuse(503, 10077, "other messages kept coming between the comparison and this one: try again. "+
		"That does not happen in a stream with max_msgs_per_subject"))
}

// check returns the end of the log, and an *apiError if an expectation does not hold there.
func (p *publication) check(s *stream, e jsapi.Expectations) (end uint64, err error) {
	last, end, err := s.messages().LastOf(e.Subject, e.SubjectLast != nil)
	switch {
	case err != nil:
		return 0, err
	case e.SubjectLast != nil && *e.SubjectLast != last:
		return end, jsapi.WrongLast(last)
	case e.Last != nil && *e.Last != end:
		return end, jsapi.WrongLast(end)
	case e.LastID == nil:
		return end, nil
	}
	id, subject := "", ""
	if end > 0 {
		_, err = s.log.At(end-1, func(r *Record) {
			subject = string(r.Subject)
			for h := range r.Headers {
				if string(h.Name) == protocol.IDHeader {
					id = string(h.Value)
				}
			}
		})
	}
	switch {
	case err != nil || id == *e.LastID:
		return end, err
	case id != "" && p.conn.may(auth.Read, "", subject) != nil: // the id is a part of that message
		return end, jsapi.Refuse(400, 10070, "wrong last msg ID")
	}
	return end, jsapi.Refuse(400, 10070, "wrong last msg ID: %s", id)
}
