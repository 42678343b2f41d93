package main

import (
	"context"
	"encoding/json"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/backup"
	"github.com/tidewire/tidewire/internal/applyplan"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// listQuotas returns the quotas that the user may see. A node of an older version has none.
func listQuotas(ctx context.Context, s adminv1.QuotaServiceClient) (all []auth.Quota, err error) {
	got, err := s.ListQuotas(ctx, &adminv1.ListQuotasRequest{})
	if status.Code(err) == codes.Unimplemented {
		return nil, nil
	}
	for _, q := range got.GetQuotas() {
		all = append(all, auth.Quota{Who: q.Who, Limits: applyplan.Amounts(q.Limits)})
	}
	return all, err
}

// backupQuotas returns the quotas for a backup.
func (cn *connection) backupQuotas(ctx context.Context) (out []backup.Quota, err error) {
	var all []auth.Quota
	err = cn.quotas(ctx, "the quotas cannot be read", func(ctx context.Context, s adminv1.QuotaServiceClient) (err error) {
		all, err = listQuotas(ctx, s)
		return err
	})
	for _, q := range all {
		limits, _ := json.Marshal(q.Limits) // numbers always encode
		out = append(out, backup.Quota{Who: q.Who, Limits: limits})
	}
	return out, err
}

// addQuotas restores the quotas of the names that have none.
func (cn *connection) addQuotas(ctx context.Context, quotas []backup.Quota, note func(string, ...any)) error {
	for _, saved := range quotas {
		q := auth.Quota{Who: saved.Who}
		if err := json.Unmarshal(saved.Limits, &q.Limits); err != nil {
			note("the quota of %s is not restored: %v", q.Who, err)
			continue
		}
		err := cn.quotas(ctx, "the streams are restored, but not all quotas, and no access rules", func(ctx context.Context, s adminv1.QuotaServiceClient) error {
			got, err := s.ListQuotas(ctx, &adminv1.ListQuotasRequest{Who: q.Who})
			switch {
			case status.Code(err) == codes.Unimplemented:
				note("the quota of %s is not restored: the node has an older version, without quotas", q.Who)
				return nil
			case err != nil || quotaOf(got.Quotas, q.Who) != nil:
				return err
			}
			return putQuota(ctx, s, q)
		})
		if err != nil {
			return err
		}
	}
	return nil
}
