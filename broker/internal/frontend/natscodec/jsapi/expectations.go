package jsapi

import (
	"cmp"
	"strconv"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	client "github.com/tidewire/tidewire/client/go"
)

// Expectations has the Nats-Expected-* headers of a message, which is stored only if all of them hold.
// A field is nil if its header is absent.
type Expectations struct {
	Last        *uint64 // the sequence of the last message
	SubjectLast *uint64 // the sequence of the last message with Subject; 0: there is none
	Subject     string  // the message's own subject, unless the publisher names another subject or a filter
	LastID      *string // the id of the last message
}

// ParseExpectations reads the headers of a message with this subject.
func ParseExpectations(subject string, headers []client.Header) (e Expectations, err error) {
	// number returns the value of a numeric header, or nil. It sets err if the value is not a number.
	number := func(name string) *uint64 {
		value, ok := protocol.HeaderOf(headers, name)
		if !ok {
			return nil
		}
		n, parseErr := strconv.ParseUint(value, 10, 64)
		if parseErr != nil {
			err = Refuse(400, 10003, "%s is %q, and not a number", name, value)
		}
		return &n
	}
	e.Last = number(protocol.ExpectedLast)
	e.SubjectLast = number(protocol.ExpectedSubjectLast)
	if id, _ := protocol.HeaderOf(headers, protocol.ExpectedLastID); id != "" {
		e.LastID = &id
	}
	expectedSubject, _ := protocol.HeaderOf(headers, protocol.ExpectedSubjectOfLast)
	e.Subject = cmp.Or(expectedSubject, subject)
	if expectedSubject != "" && e.SubjectLast == nil {
		return e, Refuse(400, 10193, "missing sequence for expected last sequence per subject")
	}
	if expectedSubject != "" && !protocol.ValidFilter(expectedSubject) {
		return e, Refuse(400, 10003, "%s is %q, and not a subject", protocol.ExpectedSubjectOfLast, expectedSubject)
	}
	return e, err
}

// NeedsLog reports whether the node has to look at the records before the message. Only the leader has all of them.
func (e Expectations) NeedsLog() bool { return e.SubjectLast != nil || e.LastID != nil }

// FastSuffix ends the reply subjects of the messages of a fast batch.
const FastSuffix = ".$FI"
