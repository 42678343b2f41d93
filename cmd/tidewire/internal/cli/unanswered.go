package cli

import (
	"context"
	"errors"
	"regexp"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/internal/auth/bearer"
	"github.com/tidewire/tidewire/internal/text/errorinfo"
	"github.com/tidewire/tidewire/proto/wire"
)

// Unsure is appended to the message about a failed change if the change may still take effect.
const Unsure = ", as far as is known: the change got no answer, and may take effect"

// readOnly matches the gRPC methods that change nothing.
var readOnly = regexp.MustCompile(`/(Get|List|Check|Examine|Explain|CanStop)\w*$`)

// unansweredKey is the context key for the flag of watchChanges.
type unansweredKey struct{}

// watchChanges returns a context for admin calls, and a flag that is set when a change may have been made despite its
// error. The flag stays set, because a retry may fail for another reason.
func watchChanges(ctx context.Context) (context.Context, *atomic.Bool) {
	unanswered := new(atomic.Bool)
	return context.WithValue(ctx, unansweredKey{}, unanswered), unanswered
}

// noteUnanswered is the gRPC interceptor that sets the flag of watchChanges.
func noteUnanswered(
	ctx context.Context, method string, request, reply any,
	conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption,
) error {
	err := invoke(ctx, method, request, reply, conn, options...)
	unanswered, watched := ctx.Value(unansweredKey{}).(*atomic.Bool)
	if watched && outcomeUnknown(err) && isMutation(method, request) {
		unanswered.Store(true)
	}
	return err
}

// isMutation reports whether a call can change the cluster.
func isMutation(method string, request any) bool {
	if r, ok := request.(interface{ GetValidateOnly() bool }); ok {
		return !r.GetValidateOnly()
	}
	return !readOnly.MatchString(method)
}

// outcomeUnknown reports whether a node may have carried out a call despite its error.
func outcomeUnknown(err error) bool {
	if info := errorinfo.Decode(err); info.Reason != "" {
		return info.Code == wire.CodeUnknownOutcome
	}
	if errors.Is(err, bearer.ErrLate) { // the call was not sent
		return false
	}
	code := status.Code(err)
	return code == codes.DeadlineExceeded || code == codes.Canceled || code == codes.Unavailable
}
