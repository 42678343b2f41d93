package logapi

import (
	"context"

	"github.com/tidewire/tidewire/broker/internal/frontend/inside"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog/impact"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Loss describes, in lines of text, which records the retention limits in keep would delete from a stream now. The text
// is empty if they surely delete nothing. Loss reads with the permissions of the caller in ctx (calls.Caller).
// consumers lists the consumers that the caller may see.
func (s *Service) Loss(
	ctx context.Context, st *adminv1.Stream, keep *adminv1.Retention, consumers adminv1.ConsumerServiceServer,
) (text string, err error) {
	err = s.records.WithClient(ctx, inside.Workers, auth.Read, func(c *client.Client) error {
		estimate := impact.Estimate(ctx, c, st, keep)
		estimate.AddQueues(st.Name, keep, func(r *adminv1.ListConsumersRequest) (*adminv1.ListConsumersResponse, error) {
			return consumers.ListConsumers(ctx, r)
		})
		if !estimate.Nothing() {
			text = estimate.Text(st.Name)
		}
		return nil
	})
	return text, err
}
