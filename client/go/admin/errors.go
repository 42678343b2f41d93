package admin

import (
	"errors"
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/text/errorinfo"
	"github.com/tidewire/tidewire/proto/wire"
)

// ErrUnknownConsumer means that no consumer group or queue has the name.
var ErrUnknownConsumer = errors.New("UNKNOWN_CONSUMER")

// ErrIncomplete comes with a result that leaves out partitions, because their leaders have not answered.
var ErrIncomplete = errors.New("INCOMPLETE")

// errChanged means that another caller has changed the stream since it was read.
var errChanged = errors.New("ETAG_MISMATCH")

func invalid(format string, args ...any) error {
	return &client.Error{Code: wire.CodeMalformed, Message: fmt.Sprintf(format, args...)}
}

// retriable reports whether a call may succeed later.
func retriable(err error) bool {
	return status.Code(err) == codes.Unavailable || errorinfo.Decode(err).Code == wire.CodeOverloaded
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
	info := errorinfo.Decode(err)
	sentinels := map[string]error{"UNKNOWN_CONSUMER": ErrUnknownConsumer, "ETAG_MISMATCH": errChanged}
	if own := sentinels[info.Reason]; own != nil {
		return fmt.Errorf("%w: %s", own, st.Message())
	}
	if info.Code != 0 {
		return &client.Error{
			Code:      info.Code,
			Message:   st.Message(),
			Retriable: retriable(err),
			Value:     info.Value,
			Transient: info.Transient(),
			About:     info.About,
		}
	}
	switch st.Code() {
	case codes.InvalidArgument:
		return invalid("%s", st.Message())
	case codes.Unimplemented:
		return &client.Error{
			Code:    wire.CodeUnsupported,
			Message: "the node is too old for this call: upgrade all nodes first",
		}
	}
	return errors.New("tidewire: " + st.Message())
}
