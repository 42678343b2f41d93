package jsapi

import (
	"cmp"
	"strconv"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	client "github.com/tidewire/tidewire/client/go"
)

// Expectations are what a publisher believes about a stream. Its message is stored only if all hold. nil: the publisher does not say.
type Expectations struct {
	Last        *uint64 // the sequence of the last message
	SubjectLast *uint64 // the same among those with Subject; 0: there is none
	Subject     string  // that of the message, unless the publisher names another subject or a filter
	LastID      *string // the id of the last message
}

// ParseExpectations reads the headers of a message with this subject.
func ParseExpectations(subject string, headers []client.Header) (e Expectations, err error) {
	number := func(name string) *uint64 {
		value, ok := protocol.HeaderOf(headers, name)
		if !ok {
			return nil
		}
		n, bad := strconv.ParseUint(value, 10, 64)
		if bad != nil {
			err = Refuse(400, 10003, "%s is %q, and not a number", name, value)
		}
		return &n
	}
	e.Last, e.SubjectLast = number(protocol.ExpectedLast), number(protocol.ExpectedSubjectLast)
	if id, _ := protocol.HeaderOf(headers, protocol.ExpectedLastID); id != "" {
		e.LastID = &id
	}
	other, _ := protocol.HeaderOf(headers, protocol.ExpectedSubjectOfLast)
	e.Subject = cmp.Or(other, subject)
	if other != "" && e.SubjectLast == nil {
		return e, Refuse(400, 10193, "missing sequence for expected last sequence per subject")
	} else if other != "" && !protocol.ValidFilter(other) {
		return e, Refuse(400, 10003, "%s is %q, and not a subject", protocol.ExpectedSubjectOfLast, other)
	}
	return e, err
}

// LooksBack reports whether the node has to look at the records before the message. Only the leader has all of them.
func (e Expectations) LooksBack() bool { return e.SubjectLast != nil || e.LastID != nil }

// FastSuffix ends the reply subjects of the messages of a fast batch.
const FastSuffix = ".$FI"
