package logapi

import (
	"context"

	"github.com/tidewire/tidewire/broker/internal/frontend/inside"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog/impact"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Loss says in lines what the limits in keep would delete from a stream at present. It is empty if they surely delete nothing. It reads with the
// rights of the caller in ctx (calls.Caller). consumers lists those that the caller may see.
func (s *Service) Loss(ctx context.Context, st *adminv1.Stream, keep *adminv1.Retention, consumers adminv1.ConsumerServiceServer) (text string, err error) {
	err = s.records.With(ctx, inside.Workers, auth.Read, func(c *client.Client) error {
		gone := impact.Estimate(ctx, c, st, keep)
		gone.AddQueues(st.Name, keep, func(r *adminv1.ListConsumersRequest) (*adminv1.ListConsumersResponse, error) {
			return consumers.ListConsumers(ctx, r)
		})
		if !gone.Nothing() {
			text = gone.Text(st.Name)
		}
		return nil
	})
	return text, err
}
