package admin

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/frontend/h2flow"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/text/errorinfo"
)

// gateCall describes the gRPC call in ctx for calls.Gate, which authenticates, authorizes and rate-limits it.
func (s *Server) gateCall(ctx context.Context, method string, request any) *calls.Call {
	return &calls.Call{
		Conn:          callerOf(ctx).conn,
		Method:        method,
		Authorization: metadata.ValueFromIncomingContext(ctx, "authorization"),
		Agent:         metadata.ValueFromIncomingContext(ctx, "user-agent"),
		Authorize:     func(id *auth.Identity) error { return s.authorize(id, method, request) },
	}
}

// finish counts a call that has ended, and returns its status.
func (s *Server) finish(ctx context.Context, method string, request any, began time.Time, err error) error {
	err = s.status(method, request, err)
	if _, known := actions[method]; !known {
		method = "unknown"
	}
	// The gate records refusals of clients, but not an operator's typing errors.
	if err != nil && (calls.AboutRecords(method) || status.Code(err) == codes.Unauthenticated) {
		if info := errorinfo.Decode(err); info.Reason != "" {
			s.gate.Refused(s.gateCall(ctx, method, nil), info.Reason, info.Message, info.About)
		}
	}
	s.gate.Observe(method, callerOf(ctx).conn, began, status.Code(err))
	return err
}

// interceptUnary runs a unary call through the gate, audits it, and converts its error to a status.
func (s *Server) interceptUnary(
	ctx context.Context, request any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler,
) (answer any, err error) {
	began := time.Now()
	method := info.FullMethod
	gated := s.gateCall(ctx, method, request)
	err = s.gate.Serve(ctx, gated, func(ctx context.Context) (err error) {
		gated.Received(request)
		// gated charges the client's quotas. The h2flow.Call charges the node's memory, and is nil for the console.
		if c := h2flow.CallOf(ctx); c != nil && readsRecords(request) {
			gated.Transit = c.Transit()
			answer, err = c.Read(ctx, func() (any, error) { return handler(ctx, request) })
		} else {
			answer, err = handler(ctx, request)
		}
		s.audit(calls.Caller(ctx), method, request, err)
		if c := h2flow.CallOf(ctx); c != nil && err == nil {
			err = c.ChargeAnswer(answer, !isReadOnly(actions[method]))
		}
		if err != nil {
			return err
		}
		gated.Served(request)
		return gated.ChargeAnswer(ctx, answer)
	})
	return answer, s.finish(ctx, method, request, began, err)
}

// interceptStream runs a streaming call through the gate, and converts its error to a status.
func (s *Server) interceptStream(
	srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler,
) error {
	began := time.Now()
	gated := s.gateCall(ss.Context(), info.FullMethod, nil)
	gated.Streaming = true
	err := s.gate.Serve(ss.Context(), gated, func(ctx context.Context) error {
		err := handler(srv, &meteredStream{ServerStream: ss, ctx: ctx})
		// If the gate has ended the call, the client gets the gate's reason instead of CANCELED.
		if why := context.Cause(ctx); why != nil && status.Code(err) == codes.Canceled && ss.Context().Err() == nil {
			return why
		}
		return err
	})
	return s.finish(ss.Context(), info.FullMethod, nil, began, err)
}

// meteredStream is a server stream whose messages h2flow counts, and whose context also ends when the server stops.
type meteredStream struct {
	grpc.ServerStream
	ctx context.Context
}

func (w *meteredStream) Context() context.Context { return w.ctx }

func (w *meteredStream) RecvMsg(m any) error {
	return w.afterEnd(h2flow.CallOf(w.ctx).Receive(w.ctx, w.ServerStream.RecvMsg, m.(proto.Message), nil))
}

func (w *meteredStream) SendMsg(m any) error {
	if err := h2flow.CallOf(w.ctx).ChargeStreamed(w.ctx, m); err != nil {
		return err
	}
	return w.afterEnd(w.ServerStream.SendMsg(m))
}

// afterEnd returns err. If the caller has disconnected, it first waits until w.ctx is done, because handlers look there
// for the cause of an error, and a context ends a moment later than its parent.
func (w *meteredStream) afterEnd(err error) error {
	if err != nil && w.ServerStream.Context().Err() != nil {
		<-w.ctx.Done()
	}
	return err
}
