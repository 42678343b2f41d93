package cli

import (
	"context"
	"errors"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/internal/auth/bearer"
	"github.com/tidewire/tidewire/internal/text/errorinfo"
)

// sendToken is the gRPC interceptor that adds the current token to each call of the admin API. It returns a
// lateToken if the call has failed only because the next token has not arrived yet.
func (p *Proof) sendToken(
	ctx context.Context, method string, request, reply any,
	conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption,
) error {
	token, err := p.tokens.Get(ctx)
	if err != nil {
		return lateToken{err}
	}
	withToken := metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+token.Text)
	err = invoke(withToken, method, request, reply, conn, options...)
	if err == nil && method != healthpb.Health_Check_FullMethodName { // a health check needs no valid token
		p.accepted.Store(true)
	}
	if status.Code(err) != codes.Unauthenticated || !p.accepted.Load() {
		return err
	}
	// The error of the token source is ignored here, because warnOfFailures reports it.
	if late, _ := p.tokens.Late(ctx, token, errorinfo.Decode(err).Detail); late {
		return lateToken{err}
	}
	return err
}

// awaitsToken reports whether the command should wait for its next token after err. A command that starts without a
// valid token fails at once. p may be nil.
func (p *Proof) awaitsToken(err error) bool {
	return p != nil && p.accepted.Load() && errors.Is(err, bearer.ErrLate)
}

// lateToken is the error of an admin call that may succeed with the next token. It has the gRPC code UNAVAILABLE,
// so every command that retries after a node's failure also retries after this error.
type lateToken struct{ cause error }

func (e lateToken) Error() string        { return e.GRPCStatus().Message() }
func (e lateToken) Is(target error) bool { return target == bearer.ErrLate }

// GRPCStatus keeps the message and the details of a node's refusal.
func (e lateToken) GRPCStatus() *status.Status {
	s := status.Convert(e.cause).Proto()
	s.Code = int32(codes.Unavailable)
	return status.FromProto(s)
}
