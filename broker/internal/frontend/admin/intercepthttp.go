package admin

import (
	"context"
	"net"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/internal/auth"
)

// Intercept runs a call that did not come over gRPC through the same steps as one that did: the rate limit, the
// identity, the permission for method, the audit log and the metrics. c is the caller's connection, and authorization
// its header of that name, or "". The error is a status of gRPC.
func (s *Server) Intercept(
	ctx context.Context, c net.Conn, authorization, method string, request any, handler grpc.UnaryHandler,
) (any, error) {
	var headers []string
	if authorization != "" {
		headers = []string{authorization}
	}
	began := time.Now()
	ctx = overHTTP(ctx, c, headers)
	if _, err := s.gate.AwaitRateLimit(s.gateCall(ctx, method, nil)); err != nil {
		return nil, s.finish(ctx, method, nil, began, err)
	}
	return s.interceptUnary(ctx, request, &grpc.UnaryServerInfo{FullMethod: method}, handler)
}

// Authenticate refuses an HTTP request whose sender the node does not know, so that the caller need not read its body.
// c is the sender's connection, and authorization its headers of that name. A refusal is rate-limited, audited and
// counted as a call of method, and is a gRPC status. The call itself still checks the sender's permissions.
func (s *Server) Authenticate(ctx context.Context, c net.Conn, authorization []string, method string) error {
	began := time.Now()
	ctx = overHTTP(ctx, c, authorization)
	const rateLimited = true
	if err := s.gate.Authenticate(ctx, *s.gateCall(ctx, method, nil), rateLimited); err != nil {
		return s.finish(ctx, method, nil, began, err)
	}
	return nil
}

// Identify returns the identity of the sender of a console call.
func (s *Server) Identify(ctx context.Context, c net.Conn, authorization []string) (*auth.Identity, error) {
	ctx = overHTTP(ctx, c, authorization)
	return s.gate.Identify(ctx, s.gateCall(ctx, "", nil))
}

// overHTTP returns a context like the one that gRPC gives a call.
func overHTTP(ctx context.Context, c net.Conn, authorization []string) context.Context {
	ctx = peer.NewContext(ctx, &peer.Peer{
		Addr:      c.RemoteAddr(),
		LocalAddr: c.LocalAddr(),
		AuthInfo:  &caller{conn: &calls.Conn{Conn: c}},
	})
	return metadata.NewIncomingContext(ctx, metadata.MD{"authorization": authorization})
}
