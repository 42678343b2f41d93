package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/grpc"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/applyplan"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// ListQuotas returns the quotas that the user may see.
func ListQuotas(ctx context.Context, s adminv1.QuotaServiceClient) (all []auth.Quota, err error) {
	got, err := s.ListQuotas(ctx, &adminv1.ListQuotasRequest{})
	for _, q := range got.GetQuotas() {
		all = append(all, auth.Quota{Who: q.Who, Limits: applyplan.Amounts(q.Limits)})
	}
	return all, err
}

// QuotaText returns n with the unit of the limit.
func QuotaText(l auth.Limit, n uint64) string {
	text := prose.Count(n)
	if applyplan.CountsBytes(l) {
		text = prose.Size(n)
	}
	if applyplan.IsRate(l) {
		text += "/s"
	}
	return text
}

var errSlowed = errors.New("the node throttles this client")

// Slowed explains why the nodes throttle this client. It returns an error that names a rate limit which the client
// has reached in the last minute, or nil.
func (cn *Connection) Slowed() (why error) {
	if c := cn.latest.Load(); c != nil {
		if limit, is := errors.AsType[*client.Error](c.Throttled()); is {
			return fmt.Errorf("%w: %s", errSlowed, limit.Message)
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*silentAfter) // the node waits for the other nodes
	defer cancel()
	// A failure is ignored, because the caller has an error to report anyway.
	_ = cn.AskAdmin(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		got, err := adminv1.NewQuotaServiceClient(conn).ListQuotas(ctx, &adminv1.ListQuotasRequest{Own: true, Usage: true})
		for _, q := range got.GetQuotas() {
			for i, n := range applyplan.Amounts(q.Limits) {
				l := auth.Limit(i)
				reachedRate := n > 0 && applyplan.IsRate(l) && slices.Contains(q.Reached, l.String())
				if reachedRate && why == nil {
					why = fmt.Errorf("%w: %s has reached its quota %s of %s", errSlowed, q.Who, l, QuotaText(l, n))
				}
			}
		}
		return err
	})
	return why
}

// QuotaOf returns the quota that is set for exactly this user or role, or nil.
func QuotaOf(all []*adminv1.Quota, who string) *adminv1.Quota {
	if i := slices.IndexFunc(all, func(q *adminv1.Quota) bool { return q.Who == who }); i >= 0 {
		return all[i]
	}
	return nil
}

// PutQuota sets a quota, or removes it if it has no limits.
func PutQuota(ctx context.Context, s adminv1.QuotaServiceClient, q auth.Quota) (err error) {
	if q.Limits == (auth.Amounts{}) {
		_, err = s.RemoveQuota(ctx, &adminv1.RemoveQuotaRequest{Who: q.Who})
	} else {
		_, err = s.SetQuota(ctx, &adminv1.SetQuotaRequest{Quota: applyplan.QuotaMessage(q)})
	}
	return err
}
