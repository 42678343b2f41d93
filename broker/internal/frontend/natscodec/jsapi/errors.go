package jsapi

import (
	"errors"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/frontend/clienterror"
	"github.com/tidewire/tidewire/broker/internal/replica/subjectindex"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/proto/wire"
)

// Error is how JetStream refuses something. Clients show the description word for word.
type Error struct {
	Code        int    `json:"code"` // as in HTTP
	Number      int    `json:"err_code"`
	Description string `json:"description"`
}

func (e *Error) Error() string { return e.Description }

// Routine reports whether working applications get the error: they look for something, create it unless it exists,
// publish with a condition, or wait for a leader.
func (e *Error) Routine() bool {
	const unavailable, streamExists, wrongID, wrongLast, consumerExists, wrongLastConstant = 10008, 10058, 10070, 10071, 10148, 10164
	return e.Code == 404 || slices.Contains([]int{unavailable, streamExists, wrongID, wrongLast, consumerExists, wrongLastConstant}, e.Number)
}

func Refuse(code, number int, format string, args ...any) *Error {
	return &Error{code, number, fmt.Sprintf(format, args...)}
}

func WrongLast(has uint64) error { return Refuse(400, 10071, "wrong last sequence: %d", has) }

// FailedCondition returns the sequence that the partition has found, if err says that a condition did not hold.
func FailedCondition(err error) (has uint64, failed bool) {
	if e, ok := errors.AsType[*client.Error](err); ok && (errors.Is(e, client.ErrUnexpectedOffset) || errors.Is(e, client.ErrNewerRecord)) {
		return e.Value, true
	}
	return 0, false
}

var ErrNoConsumer = Refuse(404, 10014, "consumer not found")

// ErrMoved answers a request that reached a consumer just as it moved to another leader or position.
var ErrMoved = Refuse(503, 10008, "the consumer is moving: try again")

// The protocol of NATS cannot tell a client to use another node. A client does that by itself when its connection ends.

var ErrCutOff = Refuse(503, 10008, "this node reaches no leader: connect to another node, or try again")

// ErrorOf returns how clients learn of an error. number is for errors that have none of their own. native returns how native clients learn of it.
func ErrorOf(err error, number int, native func(error) *wire.Error) *Error {
	if own, ok := errors.AsType[*Error](err); ok {
		return own
	}
	we, ok := errors.AsType[*wire.Error](err)
	if told := clienterror.ToWire(err); told != nil {
		we = told
		ok = true
	}
	switch {
	case ok:
	case errors.Is(err, client.ErrClosed), errors.Is(err, client.ErrDisconnected):
		we = &wire.Error{Code: wire.CodeShutdown, Message: "this node cannot forward the request to a leader: try again, or connect to another node"}
	default:
		we = native(err)
	}
	known := map[wire.Code]Error{
		wire.CodeUnknownStream:  {404, 10059, "stream not found"},
		wire.CodeSubjectOverlap: {400, 10065, "subjects overlap with an existing stream: " + we.Message},
		wire.CodeStreamExists:   {400, 10058, "stream name already in use with a different configuration"},
	}
	if e, ok := known[we.Code]; ok {
		return &e
	}
	if number == 0 {
		number = 10003
	}
	code := 400
	switch we.Code {
	case wire.CodeOverloaded, wire.CodeNotLeader, wire.CodeShutdown, wire.CodeUnknownOutcome:
		code = 503
	case wire.CodeInternal:
		code = 500
	case wire.CodeDataLoss:
		code = 500
		if we.Retriable() {
			code = 503
		}
	}
	if number == 10077 && !neverStored(we) { // a message could not be stored, for example because the disk is almost full
		code = 503
	}
	return &Error{code, number, fmt.Sprintf("%s (%s)", we.Message, explain.Wire(uint16(we.Code)))}
}

// neverStored reports whether a retry of a refused message gets the same error.
func neverStored(we *wire.Error) bool {
	switch we.Code {
	case wire.CodeAuth, wire.CodeDenied, wire.CodeTooLarge, wire.CodeMalformed, wire.CodeBadName, wire.CodeDataLoss:
		return !we.Retriable()
	}
	return wire.IsNeverDue(we) || we.Detail == wire.DetailReadOnly
}

var ErrNoStream = Refuse(404, 10059, "stream not found")

// AmongLost returns the error for a message that may be among lost ones; nil if none are lost.
func AmongLost(lost subjectindex.Loss) error {
	if lost.Count == 0 {
		return nil
	}
	return &wire.Error{Code: wire.CodeDataLoss, Message: fmt.Sprintf("the message may be among the sequences %d to %d, which are lost: no good copy exists",
		lost.Start+1, lost.End)} // a sequence is its offset plus 1
}
