package admin

import (
	"context"

	"github.com/tidewire/tidewire/broker/internal/engine"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/internal/auth"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// fieldsOf returns the fields of m in the order of auth.Amounts.
func fieldsOf(m *adminv1.QuotaAmounts) [len(auth.Amounts{})]*uint64 {
	return [...]*uint64{
		&m.PublishBytes,
		&m.PublishRecords,
		&m.ReadBytes,
		&m.ReadRecords,
		&m.Connections,
		&m.Subscriptions,
		&m.Streams,
		&m.Consumers,
		&m.StoredBytes,
	}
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
func (s *Server) ListQuotas(ctx context.Context, r *adminv1.ListQuotasRequest) (*adminv1.ListQuotasResponse, error) {
	if err := rejectToken(r.Who); err != nil {
		return nil, err
	}
	caller := calls.Caller(ctx)
	now := s.state().CurrentAccess()
	seesAll := !r.Own && s.engineFor(ctx).Could(auth.DescribeAccess, "")
	out := &adminv1.ListQuotasResponse{Enforced: s.guard.ByRules()}
	var uses map[string]engine.Use
	if r.Usage && len(now.Quotas) > 0 {
		uses = s.engine.Uses(ctx)
	}
	for _, q := range now.Quotas {
		holders := auth.Holders(now.Rules, q.Who)
		matchesRequest := r.Who == "" || auth.Holds(holders, r.Who)
		if matchesRequest && (seesAll || auth.Holds(holders, caller.Principal())) {
			one := quotaToProto(&q)
			if u, known := uses[q.Who]; known {
				one.Used = amountsToProto(u.Used)
				for _, l := range u.Reached {
					one.Reached = append(one.Reached, l.String())
				}
			}
			out.Quotas = append(out.Quotas, one)
		}
	}
	return out, nil
}

// SetQuota implements adminv1.QuotaServiceServer.
func (s *Server) SetQuota(ctx context.Context, r *adminv1.SetQuotaRequest) (*adminv1.SetQuotaResponse, error) {
	q := auth.Quota{Who: r.GetQuota().GetWho()}
	if limits := r.GetQuota().GetLimits(); limits != nil {
		for l, field := range fieldsOf(limits) {
			q.Limits[l] = *field
		}
	}
	if err := s.env.Catalog.SetQuota(ctx, q); err != nil {
		return nil, err
	}
	s.engine.Spread(ctx)
	return &adminv1.SetQuotaResponse{Quota: quotaToProto(&q), Enforced: s.guard.ByRules()}, nil
}

// RemoveQuota implements adminv1.QuotaServiceServer.
func (s *Server) RemoveQuota(ctx context.Context, r *adminv1.RemoveQuotaRequest) (*adminv1.RemoveQuotaResponse, error) {
	if err := rejectToken(r.Who); err != nil {
		return nil, err
	}
	removed, err := s.env.Catalog.RemoveQuota(ctx, r.Who)
	return &adminv1.RemoveQuotaResponse{Quota: quotaToProto(removed)}, err
}
