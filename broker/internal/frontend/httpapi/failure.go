package httpapi

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net/http"
	"strconv"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/broker/internal/frontend/httprules"
	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/proto/wire"
)

// failure is the answer to a request that has failed.
type failure struct {
	Reason     string  `json:"reason"`
	Message    string  `json:"message"`
	ID         string  `json:"id,omitempty"`          // for `tidewire explain`
	NextOffset *uint64 `json:"next_offset,omitempty"` // where reading can continue
	Line       int     `json:"line,omitempty"`        // of JSON Lines: the one that has failed
	Lines      *fate   `json:"lines,omitempty"`

	status     int
	retryAfter int               // seconds; 0: it is no use to repeat the request
	details    map[string]string // of the gRPC status
}

func (f *failure) Error() string { return f.Message }

// GRPCStatus lets a failure that ends a call pass the interceptor unchanged.
func (f *failure) GRPCStatus() *status.Status { return status.New(codes.InvalidArgument, f.Message) }

func (f *failure) is(code wire.Code) bool { return f.Reason == code.String() }

// refusal is an error of HTTP itself, which no other door has.
func refusal(status int, code wire.Code, why string) *failure {
	return &failure{Reason: code.String(), Message: why, ID: explain.Wire(uint16(code)).String(), status: status}
}

func malformed(format string, args ...any) error {
	return &wire.Error{Code: wire.CodeMalformed, Message: fmt.Sprintf(format, args...)}
}

// closerStatuses are for the reasons for which HTTP has a closer status than the one that belongs to their code of gRPC.
var closerStatuses = map[string]int{
	wire.CodeTooLarge.String():    http.StatusRequestEntityTooLarge,
	wire.CodeKeyChanged.String():  http.StatusPreconditionFailed,
	wire.CodeOffsetRange.String(): http.StatusRequestedRangeNotSatisfiable,
}

// failureOf converts an error. The reason, the id and the message are those that a client of gRPC gets.
func (x *exchange) failureOf(err error) *failure {
	if f, ok := errors.AsType[*failure](err); ok {
		return f
	}
	s := status.Convert(x.log.Status(err))
	f := &failure{Message: s.Message(), status: httprules.Status(s.Code())}
	if s.Code() == codes.DeadlineExceeded || s.Code() == codes.Canceled { // gRPC gives them no reason
		f = refusal(f.status, wire.CodeUnknownOutcome, "the request was not finished in time: a change that it asked for may still be made")
	}
	if s.Code() == codes.ResourceExhausted || s.Code() == codes.Unavailable || s.Code() == codes.DeadlineExceeded {
		f.retryAfter = 1
	}
	for _, detail := range s.Details() {
		switch d := detail.(type) {
		case *errdetails.ErrorInfo:
			f.Reason, f.ID, f.details = d.Reason, d.Metadata["id"], d.Metadata
		case *errdetails.RetryInfo:
			f.retryAfter = int(math.Ceil(d.RetryDelay.AsDuration().Seconds()))
		}
	}
	f.status = cmp.Or(closerStatuses[f.Reason], f.status)
	if f.is(wire.CodeOffsetRange) || f.is(wire.CodeDataLoss) {
		next, _ := strconv.ParseUint(f.details["limit"], 10, 64) // absent: 0
		f.NextOffset = &next
	}
	return f
}

func (x *exchange) fail(f *failure) {
	h := x.w.Header()
	if f.retryAfter > 0 {
		h.Set("Retry-After", strconv.Itoa(f.retryAfter))
	}
	switch f.status {
	case http.StatusUnauthorized:
		h.Set("WWW-Authenticate", "Bearer")
	case http.StatusServiceUnavailable: // the client may be disconnected, and a load balancer may find it a better node
		h.Set("Connection", "close")
	}
	x.answer(f.status, f)
}
