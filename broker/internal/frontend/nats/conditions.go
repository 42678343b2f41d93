package nats

import (
	"errors"
	"time"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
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
	mayRead := func(subject string) bool { return p.conn.may(auth.Read, "", subject) == nil }
	for began := time.Now(); time.Since(began) < checkTime; {
		end, refusal := s.messages().Check(expected[0], mayRead)
		for i := 1; refusal == nil && i < len(expected); i++ { // if the log grows meanwhile, the condition fails
			_, refusal = s.messages().Check(expected[i], mayRead)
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
		"That does not happen in a stream that was created with a max_msgs_per_subject of up to 64"))
}
