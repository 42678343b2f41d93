package httpapi

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net/http"
	"strconv"

	"google.golang.org/grpc/codes"

	"github.com/tidewire/tidewire/broker/internal/frontend/httprules"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/text/errorinfo"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/proto/wire"
)

// failure is the answer to a request that has failed.
type failure struct {
	Reason     string        `json:"reason"`
	Message    string        `json:"message"`
	ID         string        `json:"id,omitempty"`          // for `tidewire explain`
	NextOffset *uint64       `json:"next_offset,omitempty"` // where reading can continue
	Line       int           `json:"line,omitempty"`        // of JSON Lines: the one that has failed
	Lines      *lineOutcomes `json:"lines,omitempty"`
	errorinfo.Fields

	about      wire.About
	status     int
	code       codes.Code // for the metrics
	retryAfter int        // seconds; 0: it is no use to repeat the request
	details    map[string]string
}

func (f *failure) Error() string { return f.Message }

func (f *failure) is(code wire.Code) bool { return f.Reason == code.String() }

// refusal returns the failure for an error of HTTP itself, which no other front end has.
func refusal(status int, code wire.Code, why string) *failure {
	const transient = false
	return &failure{
		Reason:  code.String(),
		Message: why,
		ID:      explain.Wire(uint16(code)).String(),
		status:  status,
		code:    codes.InvalidArgument,
		Fields:  errorinfo.JSON(wire.About{}, transient),
	}
}

func malformed(format string, args ...any) error {
	return &wire.Error{Code: wire.CodeMalformed, Message: fmt.Sprintf(format, args...)}
}

// closerStatuses has the errors for which HTTP has a more exact status than the one that their gRPC code maps to.
var closerStatuses = map[wire.Code]int{
	wire.CodeTooLarge:    http.StatusRequestEntityTooLarge,
	wire.CodeKeyChanged:  http.StatusPreconditionFailed,
	wire.CodeOffsetRange: http.StatusRequestedRangeNotSatisfiable,
}

var errLate = &wire.Error{
	Code:    wire.CodeUnknownOutcome,
	Message: "the request was not finished in time: a change that it asked for may still be made",
}

// failureOf converts an error. The reason, the id and the message are those that a client of gRPC gets.
func (x *exchange) failureOf(err error) *failure {
	if f, ok := errors.AsType[*failure](err); ok {
		return f
	}
	if r, ok := errors.AsType[*httprules.Refusal](err); ok {
		return refusal(r.Status, r.Code, r.Why)
	}
	told := x.gate.Explain("HTTP", err)
	we := cmp.Or(told.Wire, errLate)
	f := refusal(cmp.Or(closerStatuses[we.Code], httprules.Status(told.Code)), we.Code, we.Message)
	f.code = told.Code
	f.details = told.Metadata
	f.about = we.About
	f.Fields = errorinfo.JSON(we.About, we.Transient())
	if we.Retriable() || f.code == codes.ResourceExhausted || f.code == codes.Unavailable ||
		f.code == codes.DeadlineExceeded {
		f.retryAfter = max(1, int(math.Ceil(we.RetryAfter.Seconds())))
	}
	if f.code == codes.OutOfRange || f.code == codes.DataLoss {
		f.NextOffset = &we.Value
	}
	return f
}

// fail counts a failure, and sends it as the response.
func (x *exchange) fail(f *failure) {
	f.Message = creds.HideTokens(f.Message) // it may repeat a parameter
	x.gate.Refused(&x.from, f.Reason, f.Message, f.about)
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
