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

// gated returns a call as the gate takes it.
func (s *Server) gated(ctx context.Context, method string, request any) *calls.Call {
	return &calls.Call{Conn: callerOf(ctx).conn, Method: method,
		Authorization: metadata.ValueFromIncomingContext(ctx, "authorization"), Agent: metadata.ValueFromIncomingContext(ctx, "user-agent"),
		Authorize: func(id *auth.Identity) error { return s.authorize(id, method, request) }}
}

// finish counts a call that has ended, and returns its status.
func (s *Server) finish(ctx context.Context, method string, request any, began time.Time, err error) error {
	err = s.status(method, request, err)
	if _, known := actions[method]; !known {
		method = "unknown"
	}
	if err != nil && (calls.AboutRecords(method) || status.Code(err) == codes.Unauthenticated) { // not an operator's typing error
		if told := errorinfo.Decode(err); told.Reason != "" {
			s.gate.Refused(s.gated(ctx, method, nil), told.Reason, told.Message, told.About)
		}
	}
	s.gate.Observe(method, callerOf(ctx).conn, began, status.Code(err))
	return err
}

func (s *Server) unary(ctx context.Context, request any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (answer any, err error) {
	began := time.Now()
	method := info.FullMethod
	gated := s.gated(ctx, method, request)
	err = s.gate.Serve(ctx, gated, func(ctx context.Context) (err error) {
		gated.Received(request)
		if c := h2flow.CallOf(ctx); c != nil && readsRecords(request) {
			gated.Transit = c.Transit()
			answer, err = c.Read(ctx, func() (any, error) { return handler(ctx, request) })
		} else {
			answer, err = handler(ctx, request)
		}
		s.acted(calls.Caller(ctx), method, request, err)
		if c := h2flow.CallOf(ctx); c != nil && err == nil {
			err = c.Answers(answer, !onlyLooks(actions[method]))
		}
		if err != nil {
			return err
		}
		gated.Served(request)
		return gated.Sends(ctx, answer)
	})
	return answer, s.finish(ctx, method, request, began, err)
}

func (s *Server) stream(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	began := time.Now()
	gated := s.gated(ss.Context(), info.FullMethod, nil)
	gated.Lasts = true
	return s.finish(ss.Context(), info.FullMethod, nil, began, s.gate.Serve(ss.Context(), gated, func(ctx context.Context) error {
		err := handler(srv, &watching{ss, ctx})
		if why := context.Cause(ctx); why != nil && status.Code(err) == codes.Canceled && ss.Context().Err() == nil {
			return why
		}
		return err
	}))
}

// watching is a stream whose context also ends with the server, and whose messages are counted.
type watching struct {
	grpc.ServerStream
	ctx context.Context
}

func (w *watching) Context() context.Context { return w.ctx }

func (w *watching) RecvMsg(m any) error {
	return w.afterEnd(h2flow.CallOf(w.ctx).Receive(w.ctx, w.ServerStream.RecvMsg, m.(proto.Message), nil))
}

func (w *watching) SendMsg(m any) error {
	if err := h2flow.CallOf(w.ctx).Streams(w.ctx, m); err != nil {
		return err
	}
	return w.afterEnd(w.ServerStream.SendMsg(m))
}

// afterEnd returns err. If the caller has gone, it first waits until Context says so, because handlers look there for
// the cause of an error. A context ends a moment later than its parent.
func (w *watching) afterEnd(err error) error {
	if err != nil && w.ServerStream.Context().Err() != nil {
		<-w.ctx.Done()
	}
	return err
}
