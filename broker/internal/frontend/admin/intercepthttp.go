package admin

import (
	"context"
	"net"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
)

// Intercept runs a call that did not come over gRPC through the same steps as one that did: the rate limit, the identity, the permission for
// method, the audit log and the metrics. c is the caller's connection, and authorization its header of that name, or "". The error is a
// status of gRPC.
func (s *Server) Intercept(ctx context.Context, c net.Conn, authorization, method string, request any, handler grpc.UnaryHandler) (any, error) {
	began := time.Now()
	ctx = peer.NewContext(ctx, &peer.Peer{Addr: c.RemoteAddr(), AuthInfo: &caller{conn: c}})
	if authorization != "" {
		ctx = metadata.NewIncomingContext(ctx, metadata.Pairs("authorization", authorization))
	}
	if !s.turn(s.laneOf(c, []string{authorization}).calls) {
		s.observe(ctx, method, began, errOverloaded)
		return nil, errOverloaded
	}
	return s.unary(ctx, request, &grpc.UnaryServerInfo{FullMethod: method}, handler)
}
