package manage

import (
	"context"
	"slices"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/admin"
	"github.com/tidewire/tidewire/broker/internal/access"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// quotaService implements QuotaService of the admin API. The API has authorized a call before the call comes here.
type quotaService struct {
	adminv1.UnsafeQuotaServiceServer
	manager *Manager
}

// fieldsOf returns the fields of m in the order of auth.Amounts.
func fieldsOf(m *adminv1.QuotaAmounts) [len(auth.Amounts{})]*uint64 {
	return [...]*uint64{&m.PublishBytes, &m.PublishRecords, &m.ReadBytes, &m.ReadRecords, &m.Connections, &m.Subscriptions, &m.Streams, &m.Consumers, &m.StoredBytes}
}

func amountsToProto(a auth.Amounts) *adminv1.QuotaAmounts {
	m := new(adminv1.QuotaAmounts)
	for l, field := range fieldsOf(m) {
		*field = a[l]
	}
	return m
}

func quotaToProto(q *auth.Quota) *adminv1.Quota {
	if q == nil {
		return nil
	}
	return &adminv1.Quota{Who: q.Who, Limits: amountsToProto(q.Limits)}
}

// ListQuotas implements adminv1.QuotaServiceServer.
func (s *quotaService) ListQuotas(ctx context.Context, r *adminv1.ListQuotasRequest) (*adminv1.ListQuotasResponse, error) {
	if err := noToken(r.Who); err != nil {
		return nil, err
	}
	m, caller := s.manager, admin.Caller(ctx)
	now := m.Catalog.State().CurrentAccess()
	seesAll := m.guard.Decide(new(access.Answers), caller, auth.DescribeAccess, "", nil) == nil
	out := &adminv1.ListQuotasResponse{Enforced: m.Certs != nil}
	for _, q := range now.Quotas {
		holders := auth.Holders(now.Rules, q.Who)
		if (r.Who == "" || slices.Contains(holders, r.Who)) && (seesAll || slices.Contains(holders, caller.Name)) {
			out.Quotas = append(out.Quotas, quotaToProto(&q))
		}
	}
	return out, nil
}

// SetQuota implements adminv1.QuotaServiceServer.
func (s *quotaService) SetQuota(ctx context.Context, r *adminv1.SetQuotaRequest) (*adminv1.SetQuotaResponse, error) {
	q := auth.Quota{Who: r.GetQuota().GetWho()}
	if limits := r.GetQuota().GetLimits(); limits != nil {
		for l, field := range fieldsOf(limits) {
			q.Limits[l] = *field
		}
	}
	if err := s.manager.Catalog.SetQuota(ctx, q); err != nil {
		return nil, err
	}
	return &adminv1.SetQuotaResponse{Quota: quotaToProto(&q), Enforced: s.manager.Certs != nil}, nil
}

// RemoveQuota implements adminv1.QuotaServiceServer.
func (s *quotaService) RemoveQuota(ctx context.Context, r *adminv1.RemoveQuotaRequest) (*adminv1.RemoveQuotaResponse, error) {
	if err := noToken(r.Who); err != nil {
		return nil, err
	}
	removed, err := s.manager.Catalog.RemoveQuota(ctx, r.Who)
	return &adminv1.RemoveQuotaResponse{Quota: quotaToProto(removed)}, err
}
