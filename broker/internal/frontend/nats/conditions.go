package nats

import (
	"errors"
	"time"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
)

// publishIfNewest publishes under the condition that the subject's last message has the sequence want (0: it has none).
//
// The stream is compacted by subject, so the partition itself checks the condition, including the messages in flight.
// But the partition also counts hidden messages, which have expired or were removed. If the condition fails only because
// of a hidden message, publishIfNewest tries again with the offset of that message.
func (p *publication) publishIfNewest(s *stream, want uint64) {
	const findLast = true
	visible, end, err := s.messages().LastOf(p.Subject, findLast)
	if err == nil && visible < want && want <= end {
		err = jsapi.WrongLast(visible)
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
		hidden, failed := jsapi.FailedCondition(err)
		switch {
		case !failed || hidden <= visible || hidden > end:
			p.answer(ack, err)
		case visible == want:
			p.publishIf(client.NewestAt(hidden-1), p.answer)
		default:
			p.answer(ack, jsapi.WrongLast(visible))
		}
	})
}

// checkTimeout is how long publishChecked retries while other publishers keep appending.
const checkTimeout = 4 * time.Second

// publishChecked compares the expectations with the log, and publishes under the condition that the log has not grown
// since. If it has, it compares again. It returns after the answer.
func (p *publication) publishChecked(s *stream, expected []jsapi.Expectations) {
	s.conditionMu.Lock() // otherwise conditional messages would keep failing each other's conditions
	defer s.conditionMu.Unlock()
	mayRead := func(subject string) bool { return p.conn.may(auth.Read, "", subject) == nil }
	for began := time.Now(); time.Since(began) < checkTimeout; {
		end, refusal := s.messages().Check(expected[0], mayRead)
		for i := 1; refusal == nil && i < len(expected); i++ { // if the log grows meanwhile, the condition fails
			_, refusal = s.messages().Check(expected[i], mayRead)
		}
		_, wrong := errors.AsType[*jsapi.Error](refusal)
		mayBeDuplicate := wrong && p.ID != "" && end != 0
		if refusal != nil && !mayBeDuplicate {
			p.answer(client.Ack{}, refusal)
			return
		}
		if refusal != nil {
			end = 0 // offset 0 is taken, so nothing is stored, but the answer tells whether the message is a duplicate
		}
		var ack client.Ack
		answered := make(chan error, 1)
		p.publishIf(client.AtOffset(end), func(a client.Ack, err error) {
			ack = a
			answered <- err
		})
		var err error
		select {
		case err = <-answered:
		case <-s.server.ctx.Done():
			p.answer(client.Ack{}, jsapi.Refuse(503, 10077,
				"the node is stopping, and does not know whether the message is stored"))
			return
		}
		_, failed := jsapi.FailedCondition(err)
		switch {
		case !failed:
			p.answer(ack, err)
			return
		case refusal != nil:
			p.answer(client.Ack{}, refusal)
			return
		}
	}
	p.answer(client.Ack{}, jsapi.Refuse(503, 10077,
		"other messages kept coming between the comparison and this one: try again. "+
			"That does not happen in a stream that was created with a max_msgs_per_subject of up to 64"))
}
