package admin

import (
	"errors"
	"fmt"
	"strconv"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/proto/wire"
)

// ErrUnknownConsumer means that no consumer group or queue has the name.
var ErrUnknownConsumer = errors.New("UNKNOWN_CONSUMER")

// errChanged means that another caller has changed the stream since it was read.
var errChanged = errors.New("ETAG_MISMATCH")

func invalid(format string, args ...any) error {
	return &client.Error{Code: wire.CodeMalformed, Message: fmt.Sprintf(format, args...)}
}

// errorInfo returns the ErrorInfo of a gRPC error, or nil.
func errorInfo(err error) *errdetails.ErrorInfo {
	for _, d := range status.Convert(err).Details() {
		if info, ok := d.(*errdetails.ErrorInfo); ok {
			return info
		}
	}
	return nil
}

// transient reports whether a call may succeed later.
func transient(err error) bool {
	return status.Code(err) == codes.Unavailable || errorInfo(err).GetReason() == wire.CodeOverloaded.String()
}

// endedBy returns the error that has stopped the retries, with the last failure if there was one.
func endedBy(err, last error) error {
	if last == nil {
		return err
	}
	return fmt.Errorf("%w; the last attempt failed with: %w", err, clientError(last))
}

// clientError converts a gRPC error into the one that package client has for the same cause.
func clientError(err error) error {
	st, ok := status.FromError(err)
	if !ok {
		return err
	}
	info := errorInfo(err)
	for _, own := range []error{ErrUnknownConsumer, errChanged} {
		if info.GetReason() == own.Error() {
			return fmt.Errorf("%w: %s", own, st.Message())
		}
	}
	if code, ok := wire.CodeNamed(info.GetReason()); ok {
		limit, _ := strconv.ParseUint(info.Metadata["limit"], 10, 64) // most errors have none
		return &client.Error{Code: code, Message: st.Message(), Retriable: transient(err), Value: limit}
	}
	switch st.Code() {
	case codes.InvalidArgument:
		return invalid("%s", st.Message())
	case codes.Unimplemented:
		return &client.Error{Code: wire.CodeUnsupported, Message: "the node is too old for this call: upgrade all nodes first"}
	}
	return errors.New("tidewire: " + st.Message())
}
