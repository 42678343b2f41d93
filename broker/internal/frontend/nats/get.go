package nats

import (
	"strings"

	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/large"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/messages"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
)

// get finds the message for STREAM.MSG.GET or DIRECT.GET, or returns nil. The client needs permission to read the subject
// of that message, and also all subjects that it searches, so that it does not learn which messages exist there.
func (q *call) get(st *catalog.Stream, r *jsapi.GetRequest) (*messages.Message, error) {
	if err := q.mayUse(auth.Read, "", st, r.Filter()); err != nil {
		return nil, err
	}
	s, err := q.server.openStream(st)
	if err != nil {
		return nil, err
	}
	found, err := s.messages().Find(q.server.ctx, r)
	if err != nil || found == nil {
		return nil, err
	}
	if err := q.may(auth.Read, "", string(found.Subject)); err != nil {
		found.Hold.Release()
		return nil, err
	}
	if r.NoHeaders {
		found.Head = nil
	}
	return found, nil
}

// getMessage serves STREAM.MSG.GET, which answers with the message inside JSON.
func (q *call) getMessage() (any, error) {
	var r jsapi.GetRequest
	if err := jsapi.Decode(q.body, &r); err != nil {
		return nil, err
	}
	st, err := q.describableStream()
	if err != nil {
		return nil, err
	}
	if r.Empty() || r.Ambiguous() {
		return nil, jsapi.Refuse(400, 10003,
			"bad request: name a sequence, the last message of a subject, or the next one from a sequence on")
	}
	found, err := q.get(st, &r)
	if err != nil {
		return nil, err
	}
	if found == nil {
		return nil, jsapi.Refuse(404, 10037, "no message found")
	}
	if found.Hold == nil {
		return found.Answer(), nil
	}
	defer found.Hold.Release()
	b, err := found.LargeAnswer(q.function.answer)
	if err == nil {
		q.sendHeld(q.reply, nil, b, found.Hold)
		q.reply = "" // keeps the caller from sending a second answer
	}
	return nil, err
}

// getDirect serves DIRECT.GET, which answers with the messages themselves, or with a status if there are none.
func (q *call) getDirect() (any, error) {
	name, subject, _ := strings.Cut(q.args[0], ".")
	q.args = []string{name}
	r, status := jsapi.ParseDirect(q.body, subject)
	st, err := q.describableStream()
	var found *messages.Message
	switch {
	case err == jsapi.ErrNoStream:
		status = "503" // as if nobody listened
	case err == nil && jsapi.SavedSettings(st) != "" && !jsapi.ConfigOf(st).AllowDirect:
		status = "503" // a NATS client has created the stream without allow_direct
	case err != nil, status != "": // the request is refused or invalid
	case r.Several():
		err = q.getSeveral(st, r)
	default:
		found, err = q.get(st, &r.GetRequest)
		if found == nil {
			status = "404 Message Not Found"
		}
	}
	if err != nil && err != jsapi.ErrNoStream {
		status = "500 " + q.server.apiErrorOf(err, 0).Description
	}
	if status != "" {
		q.send(q.reply, protocol.Status(status), nil)
	} else if found != nil {
		q.sendHeld(q.reply, found.DirectHead(name, r.NoHeaders), found.Data, found.Hold)
		found.Hold.Release()
	}
	return nil, nil
}

// getSeveral serves a DIRECT.GET that asks for several messages.
func (q *call) getSeveral(st *catalog.Stream, r *jsapi.DirectRequest) error {
	s, err := q.server.openStream(st)
	if err != nil {
		return err
	}
	return s.messages().GetSeveral(q.server.ctx, r, messages.Getter{
		Stream:  s.name,
		MayRead: func(filter string) error { return q.mayUse(auth.Read, "", st, filter) },
		Send: func(head, data []byte, h *large.Hold) {
			q.sendHeld(q.reply, head, data, h)
			q.out.AwaitRoom()
		},
	})
}
