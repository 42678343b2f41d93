package admin

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	_ "google.golang.org/grpc/encoding/proto" // registers the codec
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
)

// A request that does not decode is the caller's mistake. gRPC would answer it as INTERNAL, as if the node had failed, and would not ask an
// interceptor. So codec takes the requests of our services as bytes, and call.receive decodes them.

// body is a request that is not decoded.
type body []byte

// codec is the codec of protobuf, which can also take a body.
type codec struct{ encoding.CodecV2 }

func newCodec() codec { return codec{encoding.GetCodecV2("proto")} }

// Unmarshal implements encoding.CodecV2.
func (c codec) Unmarshal(data mem.BufferSlice, v any) error {
	if b, ok := v.(*body); ok {
		*b = data.Materialize()
		return nil
	}
	return c.CodecV2.Unmarshal(data, v)
}

// reads returns the service with handlers that decode the requests of known callers.
func (s *Server) reads(service grpc.ServiceDesc) *grpc.ServiceDesc {
	service.Methods = slices.Clone(service.Methods)
	for i := range service.Methods {
		m := &service.Methods[i]
		handle, method := m.Handler, "/"+service.ServiceName+"/"+m.MethodName
		m.Handler = func(srv any, ctx context.Context, take func(any) error, interceptor grpc.UnaryServerInterceptor) (any, error) {
			return handle(srv, ctx, func(request any) error {
				began := time.Now()
				err := s.gate.Authenticate(ctx, *s.gated(ctx, method, nil), false)
				if err == nil {
					err = callOf(ctx).receive(take, request.(proto.Message), time.Tick(calls.Deadline))
				}
				if err != nil {
					err = s.finish(ctx, method, nil, began, err)
				}
				return err
			}, interceptor)
		}
	}
	return &service
}
