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

// withAuthenticatedDecode returns a copy of the service whose unary handlers authenticate the caller before they
// receive and decode its request. So an unknown client cannot make the node read a request body.
func (s *Server) withAuthenticatedDecode(service grpc.ServiceDesc) *grpc.ServiceDesc {
	service.Methods = slices.Clone(service.Methods)
	for i := range service.Methods {
		m := &service.Methods[i]
		handle := m.Handler
		method := "/" + service.ServiceName + "/" + m.MethodName
		m.Handler = func(srv any, ctx context.Context, decode func(any) error,
			interceptor grpc.UnaryServerInterceptor) (any, error) {
			return handle(srv, ctx, func(request any) error {
				began := time.Now()
				const rateLimited = false // admit has already applied the limit
				err := s.gate.Authenticate(ctx, *s.gateCall(ctx, method, nil), rateLimited)
				if err == nil {
					err = h2flow.CallOf(ctx).Receive(ctx, decode, request.(proto.Message), time.Tick(calls.Deadline))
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
