package admin

import (
	"context"
	"net"
	"path"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/frontend/h2flow"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// HTTPConn returns a connection on which a program calls LogService for the HTTP client of c. Each call goes through
// the same steps as one over gRPC. The node does not use it: it is a released method.
func (s *Server) HTTPConn(c net.Conn) *httpConn {
	return &httpConn{s, &caller{conn: &calls.Conn{Conn: c, Door: roster.HTTP}}}
}

// httpConn makes one call at a time. The errors of its methods are statuses of gRPC.
type httpConn struct {
	server *Server
	from   *caller
}

// Close takes the clients of the connection off the roster.
func (h *httpConn) Close() { h.from.conn.Ended() }

// Status converts an error of the program.
func (h *httpConn) Status(err error) error { return h.server.status("HTTP", nil, err) }

// admit lets a call begin. The caller calls end after it.
func (h *httpConn) admit(ctx context.Context, method string) (_ context.Context, end func(), err error) {
	s := h.server
	began := time.Now()
	ctx = peer.NewContext(ctx, &peer.Peer{Addr: h.from.conn.RemoteAddr(), AuthInfo: h.from})
	if _, err := s.gate.Turn(s.gated(ctx, method, nil)); err != nil {
		return nil, nil, s.finish(ctx, method, nil, began, err)
	}
	transit := s.gate.Memory.Transit.Open()
	return h2flow.WithCall(ctx, h2flow.Unmetered(transit)), transit.Close, nil
}

// Call calls a method without streams. ctx has the client's headers as incoming metadata.
func (h *httpConn) Call(ctx context.Context, method string, request proto.Message) (any, error) {
	ctx, end, err := h.admit(ctx, method)
	if err != nil {
		return nil, err
	}
	defer end()
	all := logv1.LogService_ServiceDesc.Methods
	m := all[slices.IndexFunc(all, func(m grpc.MethodDesc) bool { return m.MethodName == path.Base(method) })]
	return m.Handler(h.server.services.Log, ctx, func(into any) error { proto.Merge(into.(proto.Message), request); return nil }, h.server.unary)
}

// Stream calls a method with streams. It calls allowed when the node has accepted the client, with a context that ends with the call. After
// that it calls receive for each request, until io.EOF, and send for each answer. receive runs on another goroutine, and may still be
// called after Stream has returned.
func (h *httpConn) Stream(ctx context.Context, method string, allowed func(context.Context) error, receive func() (proto.Message, error), send func(proto.Message) error) error {
	ctx, end, err := h.admit(ctx, method)
	if err != nil {
		return err
	}
	defer end()
	all := logv1.LogService_ServiceDesc.Streams
	m := all[slices.IndexFunc(all, func(m grpc.StreamDesc) bool { return m.StreamName == path.Base(method) })]
	return h.server.stream(h.server.services.Log, &httpStream{ctx, receive, send}, &grpc.StreamServerInfo{FullMethod: method}, func(srv any, ss grpc.ServerStream) error {
		if err := allowed(ss.Context()); err != nil {
			return err
		}
		return m.Handler(srv, ss)
	})
}

// httpStream implements grpc.ServerStream. It drops headers and trailers.
type httpStream struct {
	ctx     context.Context
	receive func() (proto.Message, error)
	send    func(proto.Message) error
}

func (s *httpStream) Context() context.Context   { return s.ctx }
func (*httpStream) SetHeader(metadata.MD) error  { return nil }
func (*httpStream) SendHeader(metadata.MD) error { return nil }
func (*httpStream) SetTrailer(metadata.MD)       {}

// RecvMsg encodes the request, because Call.Receive counts and decodes bytes.
func (s *httpStream) RecvMsg(into any) error {
	request, err := s.receive()
	if err == nil {
		*into.(*h2flow.Body), err = proto.Marshal(request)
	}
	return err
}

// SendMsg gives back the memory that Call.Streams has counted.
func (s *httpStream) SendMsg(answer any) error {
	m := answer.(proto.Message)
	defer h2flow.CallOf(s.ctx).Sent(m)
	return s.send(m)
}
