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

// sendToken is the interceptor that adds the current token to each call of the admin API.
func (p *Proof) sendToken(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker,
	options ...grpc.CallOption) error {
	token, err := p.tokens.Get(ctx)
	if err != nil {
		return lateToken{err}
	}
	err = invoke(metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+token.Text), method, request, reply, conn, options...)
	if err == nil && method != healthpb.Health_Check_FullMethodName { // a node tells its health to anybody
		p.accepted.Store(true)
	}
	if status.Code(err) != codes.Unauthenticated || !p.accepted.Load() {
		return err
	}
	if late, _ := p.tokens.Late(ctx, token, errorinfo.Decode(err).Detail); late { // warnOfFailures reports a failing source
		return lateToken{err}
	}
	return err
}

// awaitsToken reports whether the command should wait for its next token after err. A command that starts without a
// valid token fails at once. p may be nil.
func (p *Proof) awaitsToken(err error) bool {
	return p != nil && p.accepted.Load() && errors.Is(err, bearer.ErrLate)
}

// lateToken is the error of an admin call that the next token can cure. It has the code UNAVAILABLE, after which all
// commands that outlast a node's failure try again.
type lateToken struct{ cause error }

func (e lateToken) Error() string        { return e.GRPCStatus().Message() }
func (e lateToken) Is(target error) bool { return target == bearer.ErrLate }

// GRPCStatus keeps the message and the details of a node's refusal.
func (e lateToken) GRPCStatus() *status.Status {
	said := status.Convert(e.cause).Proto()
	said.Code = int32(codes.Unavailable)
	return status.FromProto(said)
}
