package nats

import (
	"bytes"
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// getFunctions read single messages.
var getFunctions = []function{
	{name: "STREAM.MSG.GET", args: 1, answer: "stream_msg_get_response", serve: (*call).getMessage},
	{name: "STREAM.MSG.DELETE", args: 1, answer: "stream_msg_delete_response", number: 10057, serve: (*call).deleteMessage},
	{name: "DIRECT.GET", args: 1, serve: (*call).getDirect},
}

// getRequest names a message.
type getRequest struct {
	Seq   uint64 `json:"seq"`
	Last  string `json:"last_by_subj"`
	Next  string `json:"next_by_subj"` // the first from Seq on
	Batch int    `json:"batch"`
}

// filter returns the subjects among which find looks; "" for all.
func (r *getRequest) filter() string { return cmp.Or(r.Last, r.Next) }

// ambiguous reports whether the request names its message in two ways.
func (r *getRequest) ambiguous() bool { return r.Last != "" && (r.Next != "" || r.Seq > 0) }

// record is a copy of a record, as NATS clients get it.
type record struct {
	subject []byte
	head    []byte
	data    []byte
	offset  uint64
	time    time.Time
}

func copyOf(r *Record) *record {
	return &record{bytes.Clone(r.Subject), recordHead(r.Record), bytes.Clone(r.Value), r.Offset, timeOf(r.Stored)}
}

// find returns the message that a request names, or nil.
func (s *stream) find(r *getRequest) (found *record, err error) {
	offset, exists := uint64(0), false
	err = s.look(func(x *index) {
		switch {
		case r.Last != "":
			if id := x.byName[r.Last]; id != 0 {
				offset, exists = x.names[id].last, true
			} else {
				offset, exists = x.newest(newSelection(r.Last))
			}
		case r.Next != "":
			offset, exists = x.find(max(r.Seq, 1)-1, newSelection(r.Next))
		case r.Seq > 0:
			offset = r.Seq - 1
			exists = x.at(offset) != 0
		}
	})
	if err != nil || !exists {
		return nil, err
	}
	exists, err = s.log.At(offset, func(at *Record) {
		if r.Last != string(at.Subject) || !s.deleting.Load() || !deletes(at.Record) { // as in lastOf
			found = copyOf(at)
		}
	})
	if !exists && err == nil { // it has expired, or an administrator has erased it
		s.mu.Lock()
		defer s.mu.Unlock()
		s.index.hide(offset)
	}
	return found, err
}

// get serves what both kinds of requests have in common. The client needs the right to read the subjects among which it looks, so that it
// does not learn what exists there, and the subject of the message that is found.
func (q *call) get(st *cluster.Stream, r *getRequest) (*record, error) {
	subjects := st.Subjects
	if filter := r.filter(); filter != "" {
		if err := wire.ValidFilter(filter); err != nil {
			return nil, err
		}
		subjects = narrowed(st, filter)
	}
	if err := q.may(auth.Read, "", subjects...); err != nil {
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
	return found, nil
}

func (q *call) getMessage() (any, error) {
	var r getRequest
	if err := q.decode(&r); err != nil {
		return nil, err
	}
	st, err := q.known()
	if err != nil {
		return nil, err
	}
	if r == (getRequest{}) || r.ambiguous() {
		return nil, refuse(400, 10003, "bad request: name a sequence, the last message of a subject, or the next one from a sequence on")
	}
	found, err := q.get(st, &r)
	if err != nil {
		return nil, err
	}
	if found == nil {
		return nil, refuse(404, 10037, "no message found")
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
	var r getRequest
	name, subject, bySubject := strings.Cut(q.args[0], ".")
	if bySubject {
		r.Last = subject
	} else if err := q.decode(&r); err != nil {
		q.send(q.reply, status("408 Malformed Request"), nil)
		return nil, nil
	}
	q.args = []string{name}
	st, err := q.known()
	var found *record
	switch {
	case err == errNoStream: // as if nobody listened
		q.send(q.reply, status("503"), nil)
		return nil, nil
	case err != nil:
	case r.Batch > 1:
		q.send(q.reply, status("408 Unsupported: Tidewire gets one message at a time"), nil)
		return nil, nil
	case r == (getRequest{}):
		q.send(q.reply, status("408 Empty Request"), nil)
		return nil, nil
	case r.ambiguous():
		q.send(q.reply, status("408 Bad Request"), nil)
		return nil, nil
	default:
		found, err = q.get(st, &r)
	}
	if err != nil {
		q.send(q.reply, status(fmt.Sprintf("%d %s", 500, q.server.apiErrorOf(err, 0).Description)), nil)
		return nil, nil
	}
	if found == nil {
		q.send(q.reply, status("404 Message Not Found"), nil)
		return nil, nil
	}
	head := found.head
	if head == nil {
		head = []byte(headLine + "\r\n\r\n")
	}
	head = fmt.Appendf(head[:len(head)-2], "Nats-Stream: %s\r\nNats-Subject: %s\r\nNats-Sequence: %d\r\nNats-Time-Stamp: %s\r\n\r\n",
		st.Name, found.subject, sequence(found.offset), found.time.Format(time.RFC3339Nano))
	q.send(q.reply, head, found.data)
	return nil, nil
}

func (q *call) deleteMessage() (any, error) {
	return nil, refuse(500, 10057, "Tidewire deletes no single messages: purge the subject up to a sequence instead")
}
