package logapi

import (
	"context"

	"github.com/tidewire/tidewire/broker/internal/frontend/admin"
	"github.com/tidewire/tidewire/internal/impact"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Loss says in lines what the limits in keep would delete from a stream at present. It is empty if they surely delete nothing. It reads with the
// rights of the caller in ctx (admin.Caller). consumers lists those that the caller may see.
func (s *Service) Loss(ctx context.Context, st *adminv1.Stream, keep *adminv1.Retention, consumers adminv1.ConsumerServiceServer) (string, error) {
	c, release, err := s.clients.acquire(ctx, admin.Caller(ctx))
	if err != nil {
		return "", err
	}
	defer release()
	gone := impact.Estimate(ctx, c, st, keep)
	gone.AddQueues(st.Name, keep, func(r *adminv1.ListConsumersRequest) (*adminv1.ListConsumersResponse, error) {
		return consumers.ListConsumers(ctx, r)
	})
	if gone.Nothing() {
		return "", nil
	}
	return gone.Text(st.Name), nil
}
