package calls

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"

	"github.com/tidewire/tidewire/broker/internal/base/failures"
	"github.com/tidewire/tidewire/proto/wire"
)

// grpcCodes are the gRPC codes for the codes of the wire protocol. All others are Internal.
var grpcCodes = map[wire.Code]codes.Code{
	wire.CodeTooLarge:        codes.InvalidArgument,
	wire.CodeUnsupported:     codes.FailedPrecondition,
	wire.CodeMalformed:       codes.InvalidArgument,
	wire.CodeAuth:            codes.Unauthenticated,
	wire.CodeDenied:          codes.PermissionDenied,
	wire.CodeShutdown:        codes.Unavailable,
	wire.CodeOverloaded:      codes.ResourceExhausted,
	wire.CodeUnknownStream:   codes.NotFound,
	wire.CodeStreamExists:    codes.AlreadyExists,
	wire.CodeSubjectOverlap:  codes.FailedPrecondition,
	wire.CodeBadName:         codes.InvalidArgument,
	wire.CodeUnknownPart:     codes.NotFound,
	wire.CodeNotLeader:       codes.Unavailable,
	wire.CodeLimit:           codes.ResourceExhausted,
	wire.CodeUnknownOutcome:  codes.Unavailable,
	wire.CodeOffsetRange:     codes.OutOfRange,
	wire.CodeDataLoss:        codes.DataLoss,
	wire.CodeKeyChanged:      codes.Aborted,
	wire.CodeSourceFinished:  codes.FailedPrecondition,
	wire.CodeSourceConflict:  codes.FailedPrecondition,
	wire.CodeConsumerExists:  codes.FailedPrecondition,
	wire.CodeNoDeadLetters:   codes.FailedPrecondition,
	wire.CodeFenced:          codes.Aborted,
	wire.CodeNotHeld:         codes.Aborted,
	wire.CodeProducerExpired: codes.Aborted,
	wire.CodeProducerFenced:  codes.Aborted,
	wire.CodeDisconnected:    codes.Unavailable,
	wire.CodeUndecided:       codes.Unavailable,
	wire.CodeSubjectMismatch: codes.InvalidArgument,
	wire.CodeBadChecksum:     codes.InvalidArgument,
	wire.CodeBadBatch:        codes.InvalidArgument,
}

// AboutRequest is an error that knows which part of the request it is about.
type AboutRequest interface {
	error
	Field() string // empty: none
	Metadata() map[string]string
}

// RequestError implements AboutRequest.
type RequestError struct {
	Err     error
	In      string // the field
	Details map[string]string
}

func (e *RequestError) Error() string               { return e.Err.Error() }
func (e *RequestError) Unwrap() error               { return e.Err }
func (e *RequestError) Field() string               { return e.In }
func (e *RequestError) Metadata() map[string]string { return e.Details }

// InField says that an error is about a field of the request.
func InField(field string, err error) error { return &RequestError{Err: err, In: field} }

// BadField refuses a request because of the value of a field.
func BadField(field, why string) error {
	return InField(field, &wire.Error{Code: wire.CodeMalformed, Message: field + ": " + why})
}

// Failure is what the caller learns of an error.
type Failure struct {
	Code     codes.Code
	Wire     *wire.Error // nil if the call was cancelled or late
	Field    string
	Metadata map[string]string
}

// Explain returns the Failure for an error. It logs an internal error, of which the caller learns only a reference.
func (g *Gate) Explain(method string, err error) (f Failure) {
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return Failure{Code: codes.DeadlineExceeded}
	case errors.Is(err, context.Canceled):
		return Failure{Code: codes.Canceled}
	}
	if about, ok := errors.AsType[AboutRequest](err); ok {
		f.Field = about.Field()
		f.Metadata = about.Metadata()
	}
	if ref := f.Metadata["reference"]; ref != "" {
		f.Code = codes.Internal
		f.Wire = &wire.Error{Code: wire.CodeInternal, Message: err.Error() + ", reference " + ref}
		return f
	}
	f.Wire = g.env.WireError(err)
	f.Code = grpcCodes[f.Wire.Code]
	switch {
	case f.Code == codes.OK:
		return g.Explain(method, g.internalError("admin call failed", method, zap.Error(err)))
	case f.Wire.Code == wire.CodeLimit && f.Field != "": // the same request fails again
		f.Code = codes.InvalidArgument
	case f.Code == codes.DataLoss && f.Wire.Retriable(): // another replica has the records
		f.Code = codes.Unavailable
	}
	return f
}

// internalError logs an unexpected failure, and returns an error with a reference to that log line.
func (g *Gate) internalError(what, method string, details ...zap.Field) error {
	ref := fmt.Sprintf("%08x", rand.Uint32())
	g.log.Error(what, append(details, zap.String("reference", ref), zap.String("method", method))...)
	return &RequestError{
		Err:     errors.New("the node failed; its log says more"),
		Details: map[string]string{"reference": ref},
	}
}

// Refused counts an error that a client gets. It ignores calls of the console, which does not count as a client.
func (g *Gate) Refused(c *Call, reason, message string, about wire.About) {
	if c.Conn.Protocol != "" {
		id := c.Conn.identity()
		id.Name, _ = g.ProvenName(c)
		g.env.Failures.Add(failures.Refusal(c.Conn.Protocol, &id, strings.Join(c.Agent, " "), reason, message, about))
	}
}
