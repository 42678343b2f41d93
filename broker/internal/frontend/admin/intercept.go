package admin

import (
	"context"
	"runtime/debug"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/proto/wire"
)

// Metrics counts calls. telemetry.Metrics implements it.
type Metrics interface {
	// Call counts a call that has ended. method is one that exists, or "unknown".
	Call(method string, code codes.Code)
	// CallPanicked counts a call that has panicked.
	CallPanicked()
}

// observe counts and logs a call that has ended. It never logs what the call carried.
func (s *Server) observe(ctx context.Context, method string, began time.Time, err error) {
	took, code := time.Since(began), status.Code(err)
	label := method
	if _, known := access[method]; !known {
		label = "unknown"
	}
	s.cfg.Metrics.Call(label, code)
	from := ""
	if p, ok := peer.FromContext(ctx); ok && p.Addr != nil {
		from = p.Addr.String()
	}
	fields := []zap.Field{zap.String("method", method), zap.Stringer("code", code), zap.Duration("took", took), zap.String("peer", from)}
	if code == codes.Internal || code == codes.DataLoss || code == codes.Unknown {
		s.cfg.Logger.Warn("admin call", fields...)
		return
	}
	s.cfg.Logger.Debug("admin call", fields...)
}

// contained calls call. A panic in it fails this call, and no other.
func (s *Server) contained(method string, call func() error) (err error) {
	defer func() {
		if r := recover(); r != nil {
			s.cfg.Metrics.CallPanicked()
			ref := reference()
			s.cfg.Logger.Error("panic in an admin call", zap.String("reference", ref), zap.String("method", method),
				zap.Any("panic", r), zap.ByteString("stack", debug.Stack()))
			err = internal(ref)
		}
	}()
	return call()
}

// watching is a stream whose context also ends with the server, and whose messages are counted.
type watching struct {
	grpc.ServerStream
	ctx context.Context
}

func (w *watching) Context() context.Context { return w.ctx }

func (w *watching) RecvMsg(m any) error {
	return w.afterEnd(callOf(w.ctx).receive(w.ServerStream.RecvMsg, m.(proto.Message), nil))
}

func (w *watching) SendMsg(m any) error {
	if err := callOf(w.ctx).answers(m, false); err != nil {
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

// errEnding ends the stream of a client that watches when the server stops. The client watches again, and finds this node gone or back.
var errEnding = &wire.Error{Code: wire.CodeShutdown, Bits: wire.ErrorRetriable, Message: "the node is stopping: watch again elsewhere or later"}

func (s *Server) unary(ctx context.Context, request any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (answer any, err error) {
	began := time.Now()
	if _, has := ctx.Deadline(); !has {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, defaultDeadline)
		defer cancel()
	}
	err = s.contained(info.FullMethod, func() error {
		ctx, stop := s.untilCutOff(ctx, info.FullMethod)
		defer stop()
		ctx, id, err := s.identify(ctx)
		if err == nil {
			err = s.authorize(id, info.FullMethod, request)
		}
		if err == nil {
			answer, err = s.serveUnary(ctx, info.FullMethod, id, request, handler)
			s.acted(id, info.FullMethod, request, err)
		}
		if c := callOf(ctx); c != nil && err == nil {
			err = c.answers(answer, !onlyLooks(access[info.FullMethod]))
		}
		return s.status(info.FullMethod, request, err)
	})
	s.observe(ctx, info.FullMethod, began, err)
	return answer, err
}

// stream serves calls with streams. It gives them no deadline, as a client may watch until Stop.
func (s *Server) stream(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	began := time.Now()
	err := s.contained(info.FullMethod, func() error {
		ctx, id, err := s.identify(ss.Context())
		if err == nil {
			err = s.authorize(id, info.FullMethod, nil)
		}
		if err != nil {
			return s.status(info.FullMethod, nil, err)
		}
		ctx, end := context.WithCancelCause(ctx)
		defer end(nil)
		defer context.AfterFunc(s.ending, func() { end(errEnding) })()
		ctx, stop := s.untilCutOff(ctx, info.FullMethod)
		defer stop()
		go s.recheck(ctx, info.FullMethod, end)
		err = s.serveStream(srv, info.FullMethod, id, &watching{ss, ctx}, handler)
		if why := context.Cause(ctx); why != nil && status.Code(err) == codes.Canceled && ss.Context().Err() == nil {
			err = why
		}
		return s.status(info.FullMethod, nil, err)
	})
	s.observe(ss.Context(), info.FullMethod, began, err)
	return err
}
