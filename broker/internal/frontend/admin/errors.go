package admin

import (
	"errors"
	"fmt"
	"maps"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/protoadapt"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/frontend/h2flow"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/text/errorinfo"
	"github.com/tidewire/tidewire/internal/text/explain"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// domain is the domain of every ErrorInfo. Its reasons are the names of the codes in docs/protocol.md, and those below.
const domain = "tidewire"

// helpURL is where the packages and the image install the list of errors.
const helpURL = "file:///usr/share/doc/tidewire/docs/reference/errors.md#"

// failure is an error that this package defines.
type failure struct {
	id      explain.ID
	reason  string
	code    codes.Code
	field   string // of the request, if one is wrong
	message string
}

func (f *failure) Error() string { return f.message }

// badField refuses a request because of the value of a field.
func badField(field, format string, args ...any) error {
	what := strings.ToValidUTF8(fmt.Sprintf(format, args...), "\uFFFD")
	f := &failure{
		id:      explain.BadRequest,
		reason:  "BAD_REQUEST",
		code:    codes.InvalidArgument,
		field:   field,
		message: field + ": " + what,
	}
	return &calls.RequestError{Err: f, Details: map[string]string{"what": what}}
}

// status converts an error to the gRPC status that the caller gets, with its details. All errors of the API pass
// through here.
func (s *Server) status(method string, request any, err error) error {
	if err == nil {
		return nil
	}
	var f *failure
	if !errors.As(err, &f) {
		if _, ok := status.FromError(err); ok && !isStreamError(err) {
			return err // from gRPC's own services
		}
		f = adminFailure(err)
	}
	err = env.Concerning(err, aboutRequest(request))
	we := &wire.Error{About: env.AboutOf(err)}
	var more map[string]string
	if about, ok := errors.AsType[calls.AboutRequest](err); ok {
		more = about.Metadata()
	}
	if f == nil {
		explained := s.gate.Explain(method, err)
		switch explained.Code {
		case codes.DeadlineExceeded:
			return status.Error(codes.DeadlineExceeded,
				"the call's deadline has passed; a change that it asked for may still be made: look before you repeat the call, or repeat it with its request_id")
		case codes.Canceled:
			return status.Error(codes.Canceled, "the call was cancelled; a change that it asked for may still be made")
		}
		we = explained.Wire
		more = explained.Metadata
		f = &failure{
			id:      explain.Wire(uint16(we.Code)),
			reason:  we.Code.String(),
			code:    explained.Code,
			field:   explained.Field,
			message: we.Message,
		}
	}
	info := &errdetails.ErrorInfo{Reason: f.reason, Domain: domain, Metadata: errorinfo.Metadata(we)}
	info.Metadata["id"] = f.id.String()
	maps.Copy(info.Metadata, more)
	details := []protoadapt.MessageV1{info, help(f.id)}
	if f.field != "" {
		details = append(details, violation(f.field, f.message))
	}
	if we.Retriable() {
		details = append(details,
			&errdetails.RetryInfo{RetryDelay: durationpb.New(max(we.RetryAfter, 10*time.Millisecond))})
	}
	if f.field == "" && f.code == codes.InvalidArgument {
		details = append(details, violation(fieldOf(request, err), f.message))
	}
	name := s.resource(request)
	if f.code == codes.PermissionDenied || f.code == codes.Unauthenticated {
		// the caller may not know the name that belongs to a number
		name = nameOf(request)
	}
	if name != "" {
		info.Metadata["value"] = name
		switch f.code {
		case codes.NotFound, codes.AlreadyExists, codes.PermissionDenied, codes.Aborted, codes.FailedPrecondition:
			details = append(details, &errdetails.ResourceInfo{
				ResourceType: "tidewire.admin.v1.Stream",
				ResourceName: name,
				Description:  f.message,
			})
		}
	}
	if f.code == codes.FailedPrecondition {
		details = append(details, &errdetails.PreconditionFailure{Violations: []*errdetails.PreconditionFailure_Violation{
			{Type: f.reason, Subject: s.resource(request), Description: f.message}}})
	}
	return newStatusError(f.code, f.message, details...)
}

// aboutRequest returns the stream and the consumer that a request names.
func aboutRequest(request any) (a wire.About) {
	if r, ok := request.(interface{ GetStream() string }); ok {
		a.Stream = r.GetStream()
	}
	if r, ok := request.(interface{ GetConsumer() string }); ok && wire.ValidConsumerName(r.GetConsumer()) == nil {
		a.Consumer = r.GetConsumer()
	}
	return a
}

// fieldOf is the field of the request that an error from another package is about.
func fieldOf(request any, err error) string {
	switch request.(type) {
	case *adminv1.RestoreRecordsRequest:
		return "runs"
	case *adminv1.RestoreConsumerRequest:
		return "consumer"
	case *adminv1.AddCopyRequest:
		return "copy"
	case *adminv1.ListCopiesRequest:
		return "subject"
	}
	var name *wire.NameError
	switch {
	case !errors.As(err, &name):
		return "stream"
	case name.Kind == "stream name":
		return "stream.name"
	}
	return "stream.subjects"
}

func isStreamError(err error) bool {
	var st *catalog.StreamError
	return errors.As(err, &st)
}

// adminFailure returns the failure for an error that has no code in the wire protocol, or nil.
func adminFailure(err error) *failure {
	switch {
	case errors.Is(err, h2flow.ErrUndecodable):
		return &failure{
			id:      explain.BadRequest,
			reason:  "BAD_REQUEST",
			code:    codes.InvalidArgument,
			field:   "request",
			message: err.Error(),
		}
	case errors.Is(err, catalog.ErrChanged):
		return &failure{
			id:      explain.ETagMismatch,
			reason:  "ETAG_MISMATCH",
			code:    codes.Aborted,
			message: err.Error(),
		}
	case errors.Is(err, catalog.ErrRequestReused):
		return &failure{
			id:      explain.RequestIDReused,
			reason:  "REQUEST_ID_REUSED",
			code:    codes.InvalidArgument,
			field:   "request_id",
			message: err.Error(),
		}
	case errors.Is(err, catalog.ErrUnknownNode), errors.Is(err, catalog.ErrNodeRemoved):
		return &failure{
			id:      explain.BadRequest,
			reason:  "BAD_REQUEST",
			code:    codes.InvalidArgument,
			field:   "node",
			message: err.Error(),
		}
	case errors.Is(err, catalog.ErrUnsafe):
		return &failure{
			id:      explain.UnsafeChange,
			reason:  "UNSAFE_CHANGE",
			code:    codes.FailedPrecondition,
			message: err.Error(),
		}
	case errors.As(err, new(*api.RecoveryRefusedError)):
		return &failure{
			id:      explain.NotRecoverable,
			reason:  "NOT_RECOVERABLE",
			code:    codes.FailedPrecondition,
			message: err.Error(),
		}
	case errors.Is(err, catalog.ErrLiving):
		return &failure{
			id:      explain.NotDeleted,
			reason:  "NOT_DELETED",
			code:    codes.FailedPrecondition,
			message: err.Error(),
		}
	}
	return accessFailure(err)
}

func violation(field, message string) *errdetails.BadRequest {
	return &errdetails.BadRequest{
		FieldViolations: []*errdetails.BadRequest_FieldViolation{{Field: field, Description: message}},
	}
}

func help(id explain.ID) *errdetails.Help {
	return &errdetails.Help{Links: []*errdetails.Help_Link{{
		Description: "`tidewire explain " + id.String() + "` says what it means and what to do",
		Url:         helpURL + strings.ToLower(id.String()),
	}}}
}

// newStatusError returns a gRPC status error with details.
func newStatusError(code codes.Code, message string, details ...protoadapt.MessageV1) error {
	st := status.New(code, strings.ToValidUTF8(message, "\uFFFD"))
	with, err := st.WithDetails(details...)
	if err != nil { // only for an OK status
		return st.Err()
	}
	return with.Err()
}
