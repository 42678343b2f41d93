package messages

import (
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
)

// Check compares the Nats-Expected-* headers of a publish with the stream. It returns the end of the log at which it has
// compared, and a *jsapi.Error if an expectation does not hold there. mayRead decides whether the error may reveal the ID
// of the last message.
func (s Stream) Check(e jsapi.Expectations, mayRead func(subject string) bool) (end uint64, err error) {
	last, end, err := s.LastOf(e.Subject, e.SubjectLast != nil)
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
	var id, subject string // of the last message
	if end > 0 {
		_, err = s.lookAt(end-1, func(r *streamrules.Record) {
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
	case id != "" && !mayRead(subject): // the id is a part of that message
		return end, jsapi.Refuse(400, 10070, "wrong last msg ID")
	}
	return end, jsapi.Refuse(400, 10070, "wrong last msg ID: %s", id)
}
