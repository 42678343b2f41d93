package nats

import (
	"fmt"
	"strings"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/messages"
	"github.com/tidewire/tidewire/broker/internal/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/natscodec/protocol"
	"github.com/tidewire/tidewire/cluster"
)

// get serves what both kinds of requests have in common. The client needs the right to read the subjects among which it looks, so that it
// does not learn what exists there, and the subject of the message that is found.
func (q *call) get(st *cluster.Stream, r *jsapi.GetRequest) (*messages.Message, error) {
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
		return nil, err
	}
	if r.NoHeaders {
		found.Head = nil
	}
	return found, nil
}

func (q *call) getMessage() (any, error) {
	var r jsapi.GetRequest
	if err := jsapi.Decode(q.body, &r); err != nil {
		return nil, err
	}
	st, err := q.known()
	if err != nil {
		return nil, err
	}
	if r.Empty() || r.Ambiguous() {
		return nil, jsapi.Refuse(400, 10003, "bad request: name a sequence, the last message of a subject, or the next one from a sequence on")
	}
	found, err := q.get(st, &r)
	if err != nil {
		return nil, err
	}
	if found == nil {
		return nil, jsapi.Refuse(404, 10037, "no message found")
	}
	return found.Answer(), nil
}

// getDirect answers with the message itself, and with a status if there is none.
func (q *call) getDirect() (any, error) {
	var r jsapi.GetRequest
	name, subject, bySubject := strings.Cut(q.args[0], ".")
	if err := jsapi.Decode(q.body, &r); err != nil {
		q.send(q.reply, protocol.Status("408 Malformed Request: "+err.Error()), nil)
		return nil, nil
	}
	twice := bySubject && !r.Empty()
	if bySubject {
		r.Last = subject
	}
	q.args = []string{name}
	st, err := q.known()
	var found *messages.Message
	switch {
	case err == jsapi.ErrNoStream, err == nil && jsapi.SavedSettings(st) != "" && !jsapi.ConfigOf(st).AllowDirect: // as if nobody listened
		q.send(q.reply, protocol.Status("503"), nil)
		return nil, nil
	case err != nil:
	case r.Empty():
		q.send(q.reply, protocol.Status("408 Empty Request"), nil)
		return nil, nil
	case twice || r.Ambiguous():
		q.send(q.reply, protocol.Status("408 Bad Request"), nil)
		return nil, nil
	default:
		found, err = q.get(st, &r)
	}
	if err != nil {
		q.send(q.reply, protocol.Status(fmt.Sprintf("%d %s", 500, q.server.apiErrorOf(err, 0).Description)), nil)
		return nil, nil
	}
	if found == nil {
		q.send(q.reply, protocol.Status("404 Message Not Found"), nil)
		return nil, nil
	}
	q.send(q.reply, found.DirectHead(name, r.NoHeaders), found.Data)
	return nil, nil
}
