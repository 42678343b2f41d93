package logapi

import (
	"context"

	"github.com/tidewire/tidewire/broker/admin"
	"github.com/tidewire/tidewire/internal/impact"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Loss says in lines what the limits in keep would delete from a stream at present. It is empty if they surely delete nothing. It reads with the
// rights of the caller in ctx (admin.Caller).
func (s *Service) Loss(ctx context.Context, st *adminv1.Stream, keep *adminv1.Retention) (string, error) {
	c, release, err := s.clients.acquire(ctx, admin.Caller(ctx))
	if err != nil {
		return "", err
	}
	defer release()
	gone := impact.Estimate(ctx, c, st, keep)
	if gone.Nothing() {
		return "", nil
	}
	return gone.Text(st.Name), nil
}
