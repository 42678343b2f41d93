package admin

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/frontend/h2flow"
)

// reads returns the service with handlers that decode the requests of known callers.
func (s *Server) reads(service grpc.ServiceDesc) *grpc.ServiceDesc {
	service.Methods = slices.Clone(service.Methods)
	for i := range service.Methods {
		m := &service.Methods[i]
		handle := m.Handler
		method := "/" + service.ServiceName + "/" + m.MethodName
		m.Handler = func(srv any, ctx context.Context, take func(any) error, interceptor grpc.UnaryServerInterceptor) (any, error) {
			return handle(srv, ctx, func(request any) error {
				began := time.Now()
				err := s.gate.Authenticate(ctx, *s.gated(ctx, method, nil), false)
				if err == nil {
					err = h2flow.CallOf(ctx).Receive(ctx, take, request.(proto.Message), time.Tick(calls.Deadline))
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
