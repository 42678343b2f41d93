package nats

import (
	"bytes"
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/natscodec/protocol"
	"github.com/tidewire/tidewire/broker/internal/subjectindex"
	"github.com/tidewire/tidewire/cluster"
)

// record is a copy of a record, as NATS clients get it.
type record struct {
	subject []byte
	head    []byte
	data    []byte
	offset  uint64
	time    time.Time
	ttl     int64 // ms; 0: it does not expire
}

func copyOf(r *Record) *record {
	return &record{bytes.Clone(r.Subject), protocol.RecordHead(r.Record), bytes.Clone(r.Value), r.Offset, timeOf(r.Stored), r.TTL()}
}

// find returns the message that a request names, or nil.
func (s *stream) find(r *jsapi.GetRequest) (found *record, err error) {
	if r.Last != "" { // another node may lead by now, and have a newer message
		if err := s.log.Confirm(s.server.ctx); err != nil {
			return nil, err
		}
	}
	for {
		offset, exists, err := s.locate(r)
		if err != nil || !exists {
			return nil, err
		}
		exists, err = s.log.At(offset, func(at *Record) {
			if r.Last != string(at.Subject) || !s.held.Deleting.Load() || !protocol.Deletes(at.Record) { // as in lastOf
				found = copyOf(at)
			}
		})
		if err != nil || exists {
			return found, err
		}
		s.mu.Lock()
		s.index.Hide(offset) // it has expired, or was erased
		s.mu.Unlock()
	}
}

// locate returns the offset of the message that a request names. If the message may be among lost ones, that is an error.
func (s *stream) locate(r *jsapi.GetRequest) (offset uint64, exists bool, err error) {
	from := max(r.Seq, 1) - 1
	if !r.Time.IsZero() {
		if from, err = s.offsetAt(r.Time); err != nil {
			return 0, false, err
		}
	}
	var lost subjectindex.Loss
	search := func(x *subjectindex.Index) {
		to := x.Next
		switch {
		case r.Last != "":
			offset, exists = x.Newest(subjectindex.NewSelection(r.Last))
		case r.Next != "":
			offset, exists = x.Find(from, subjectindex.NewSelection(r.Next))
		case !r.Time.IsZero():
			offset, exists = x.Find(from, nil)
		default:
			offset, exists, to = from, x.At(from) != 0, r.Seq
		}
		switch {
		case !exists:
			lost = x.LostIn(from, to)
		case r.Last != "":
			lost = x.LostIn(offset, to)
		}
	}
	if r.Last != "" {
		err = s.held.LookLast([]string{r.Last}, search)
	} else {
		err = s.held.LookFrom(from, search)
	}
	return offset, exists, cmp.Or(err, jsapi.AmongLost(lost))
}

// get serves what both kinds of requests have in common. The client needs the right to read the subjects among which it looks, so that it
// does not learn what exists there, and the subject of the message that is found.
func (q *call) get(st *cluster.Stream, r *jsapi.GetRequest) (*record, error) {
	if err := q.mayUse(auth.Read, "", st, r.Filter()); err != nil {
		return nil, err
	}
	s, err := q.server.openStream(st)
	if err != nil {
		return nil, err
	}
	found, err := s.find(r)
	if err != nil || found == nil {
		return nil, err
	}
	if err := q.may(auth.Read, "", string(found.subject)); err != nil {
		return nil, err
	}
	if r.NoHeaders {
		found.head = nil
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
	type message struct {
		Subject string    `json:"subject"`
		Seq     uint64    `json:"seq"`
		Head    []byte    `json:"hdrs,omitempty"`
		Data    []byte    `json:"data,omitempty"`
		Time    time.Time `json:"time"`
	}
	return struct {
		Message message `json:"message"`
	}{message{string(found.subject), sequence(found.offset), found.head, found.data, found.time}}, nil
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
	var found *record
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
	if r.NoHeaders {
		q.send(q.reply, nil, found.data)
		return nil, nil
	}
	head := found.head
	if head == nil {
		head = []byte(protocol.HeadLine + "\r\n\r\n")
	}
	head = fmt.Appendf(head[:len(head)-2], "Nats-Stream: %s\r\nNats-Subject: %s\r\nNats-Sequence: %d\r\nNats-Time-Stamp: %s\r\n\r\n",
		st.Name, found.subject, sequence(found.offset), found.time.Format(time.RFC3339Nano))
	q.send(q.reply, head, found.data)
	return nil, nil
}
