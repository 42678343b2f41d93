package manage

import (
	"context"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/quota"
	"github.com/tidewire/tidewire/broker/internal/base/telemetry"
	"github.com/tidewire/tidewire/broker/internal/engine"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/diagnose"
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
	m := s.manager
	caller := calls.Caller(ctx)
	now := m.Catalog.State().CurrentAccess()
	seesAll := !r.Own && m.guard.Decide(new(access.Answers), caller, auth.DescribeAccess, "", nil) == nil
	out := &adminv1.ListQuotasResponse{Enforced: m.guard.ByRules()}
	var uses map[string]engine.Use
	if r.Usage && len(now.Quotas) > 0 {
		uses = m.engine.Uses(ctx)
	}
	for _, q := range now.Quotas {
		holders := auth.Holders(now.Rules, q.Who)
		if (r.Who == "" || auth.Holds(holders, r.Who)) && (seesAll || auth.Holds(holders, caller.Principal())) {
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
	s.manager.engine.Spread(ctx)
	return &adminv1.SetQuotaResponse{Quota: quotaToProto(&q), Enforced: s.manager.guard.ByRules()}, nil
}

// RemoveQuota implements adminv1.QuotaServiceServer.
func (s *quotaService) RemoveQuota(ctx context.Context, r *adminv1.RemoveQuotaRequest) (*adminv1.RemoveQuotaResponse, error) {
	if err := noToken(r.Who); err != nil {
		return nil, err
	}
	removed, err := s.manager.Catalog.RemoveQuota(ctx, r.Who)
	return &adminv1.RemoveQuotaResponse{Quota: quotaToProto(removed)}, err
}

// measureQuotas returns the limits of all quotas, for the metrics.
func measureQuotas(book *quota.Book) (all []telemetry.Quota) {
	for _, t := range book.Tabs() {
		r := book.Report(t, time.Now())
		r.Used[auth.StoredBytes] = r.Stored
		for i, most := range t.Terms().Limits {
			if l := auth.Limit(i); most > 0 {
				q := telemetry.Quota{Who: t.Who, Limit: l.String(), Most: most, Reached: r.Hits[l]}
				if l != auth.Streams && l != auth.Consumers {
					q.Used = &r.Used[l]
				}
				all = append(all, q)
			}
		}
	}
	return all
}

// reachedQuotas returns the limits that have held a client back at this node in the last minute.
func (mg *Manager) reachedQuotas() (all []diagnose.Reached) {
	for _, t := range mg.Usage.Tabs() {
		r := mg.Usage.Report(t, time.Now())
		for _, l := range r.Reached {
			all = append(all, diagnose.Reached{Who: t.Who, Limit: l.String(), Most: t.Terms().Limits[l], Rate: l < auth.Connections,
				Now: slices.Contains(r.Recent, l) || slices.Contains(r.Hungry, l)})
		}
	}
	return all
}
