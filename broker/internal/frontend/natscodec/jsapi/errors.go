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

// Routine reports whether healthy applications get this error in normal operation: when they look for something, create
// it unless it exists, publish with a condition, or wait for a leader.
func (e *Error) Routine() bool {
	const (
		unavailable       = 10008
		streamExists      = 10058
		wrongID           = 10070
		wrongLast         = 10071
		consumerExists    = 10148
		wrongLastConstant = 10164
	)
	routine := []int{unavailable, streamExists, wrongID, wrongLast, consumerExists, wrongLastConstant}
	return e.Code == 404 || slices.Contains(routine, e.Number)
}

// Refuse returns a JetStream error. code is an HTTP status code, and number the err_code that nats-server uses for the
// same error; server/errors.json in its source lists them.
func Refuse(code, number int, format string, args ...any) *Error {
	return &Error{Code: code, Number: number, Description: fmt.Sprintf(format, args...)}
}

// WrongLast returns the error for a failed expectation about the last sequence. actual is the stream's.
func WrongLast(actual uint64) error { return Refuse(400, 10071, "wrong last sequence: %d", actual) }

// FailedCondition returns the sequence that the partition has found, if err says that a condition did not hold.
func FailedCondition(err error) (actual uint64, failed bool) {
	e, ok := errors.AsType[*client.Error](err)
	if ok && (errors.Is(e, client.ErrUnexpectedOffset) || errors.Is(e, client.ErrNewerRecord)) {
		return e.Value, true
	}
	return 0, false
}

// ErrNoConsumer answers a request for a consumer that does not exist.
var ErrNoConsumer = Refuse(404, 10014, "consumer not found")

// ErrMoved answers a request that reached a consumer just as it moved to another leader or position.
var ErrMoved = Refuse(503, 10008, "the consumer is moving: try again")

// ErrCutOff answers a request on a node that is partitioned from the cluster. The protocol of NATS cannot redirect a
// client: a client tries another node by itself when its connection ends.
var ErrCutOff = Refuse(503, 10008, "this node reaches no leader: connect to another node, or try again")

// ErrorOf converts any error to a JetStream error. number is the err_code for errors that have none of their own.
// toWire converts an error of the node to the error that a native client would get.
func ErrorOf(err error, number int, toWire func(error) *wire.Error) *Error {
	if own, ok := errors.AsType[*Error](err); ok {
		return own
	}
	we, ok := errors.AsType[*wire.Error](err)
	if converted := clienterror.ToWire(err); converted != nil {
		we = converted
		ok = true
	}
	switch {
	case ok:
	case errors.Is(err, client.ErrClosed), errors.Is(err, client.ErrDisconnected):
		we = &wire.Error{
			Code:    wire.CodeShutdown,
			Message: "this node cannot forward the request to a leader: try again, or connect to another node",
		}
	default:
		we = toWire(err)
	}
	known := map[wire.Code]Error{
		wire.CodeUnknownStream: {Code: 404, Number: 10059, Description: "stream not found"},
		wire.CodeSubjectOverlap: {
			Code:        400,
			Number:      10065,
			Description: "subjects overlap with an existing stream: " + we.Message,
		},
		wire.CodeStreamExists: {
			Code:        400,
			Number:      10058,
			Description: "stream name already in use with a different configuration",
		},
	}
	if e, ok := known[we.Code]; ok {
		return &e
	}
	const badRequest, storeFailed = 10003, 10077
	if number == 0 {
		number = badRequest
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
	if number == storeFailed && !isPermanent(we) { // a retry may succeed, for example if the disk was almost full
		code = 503
	}
	return &Error{
		Code:        code,
		Number:      number,
		Description: fmt.Sprintf("%s (%s)", we.Message, explain.Wire(uint16(we.Code))),
	}
}

// isPermanent reports whether a retry of a refused message gets the same error.
func isPermanent(we *wire.Error) bool {
	switch we.Code {
	case wire.CodeAuth, wire.CodeDenied, wire.CodeTooLarge, wire.CodeMalformed, wire.CodeBadName, wire.CodeDataLoss:
		return !we.Retriable()
	}
	return wire.IsNeverDue(we) || we.Detail == wire.DetailReadOnly
}

// ErrNoStream answers a request for a stream that does not exist.
var ErrNoStream = Refuse(404, 10059, "stream not found")

// AmongLost returns the error for a message that may be among lost ones; nil if none are lost.
func AmongLost(lost subjectindex.Loss) error {
	if lost.Count == 0 {
		return nil
	}
	return &wire.Error{
		Code: wire.CodeDataLoss,
		Message: fmt.Sprintf("the message may be among the sequences %d to %d, which are lost: no good copy exists",
			lost.Start+1, lost.End), // a sequence is its offset plus 1
	}
}
