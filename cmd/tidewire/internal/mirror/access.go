package mirror

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/internal/text/errorinfo"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// accessSettings are the ACLs, quotas and certificate revocations of one cluster. A standby copies them from its
// source.
type accessSettings struct {
	rules       []*adminv1.Rule
	quotas      []*adminv1.Quota
	revocations []*adminv1.Revocation
}

// access fetches the cluster's access settings. It lists the ACLs first, so the result has every quota and
// revocation that was made before one of its ACLs.
func (c *Cluster) access(ctx context.Context) (a accessSettings, err error) {
	rules, err := adminv1.NewAccessServiceClient(c.Admin).ListRules(ctx, new(adminv1.ListRulesRequest))
	if err != nil {
		return a, err
	}
	quotas, err := adminv1.NewQuotaServiceClient(c.Admin).ListQuotas(ctx, new(adminv1.ListQuotasRequest))
	if err != nil {
		return a, err
	}
	revoked, err := adminv1.NewAccessServiceClient(c.Admin).ListRevocations(ctx, new(adminv1.ListRevocationsRequest))
	return accessSettings{rules: rules.Rules, quotas: quotas.Quotas, revocations: revoked.GetRevocations()}, err
}

func (a *accessSettings) has(r *adminv1.Rule) bool {
	return slices.ContainsFunc(a.rules, func(own *adminv1.Rule) bool { return describeRule(own) == describeRule(r) })
}

func describeRule(r *adminv1.Rule) string {
	if r.Role != "" {
		return fmt.Sprintf("%s is a member of %s", r.Who, r.Role)
	}
	return fmt.Sprintf("%s %s to %s on %s", r.Effect, r.Who, strings.Join(r.Rights, ","), r.Subject)
}

// copyAccess adds the ACLs, quotas and revocations that the target lacks, if s.Access asks for that. It does
// nothing after a promotion, because the target then manages its own. It stores its error for Progress to report.
func (s *Standby) copyAccess(ctx context.Context) {
	var err error
	enabled := false
	s.update(func() { enabled = s.Access && !s.somePromoted })
	if enabled {
		err = s.addAccess(ctx)
		if err != nil {
			err = fmt.Errorf("the ACLs, quotas and revocations are not copied: %w", err)
		}
	}
	s.update(func() { s.accessErr = err })
}

// addAccess copies the access settings that the target lacks. It copies revocations, quotas and deny rules before
// the allow rules, so that no client gets a permission without its restrictions.
func (s *Standby) addAccess(ctx context.Context) error {
	theirs, err := s.Source.access(ctx)
	if err != nil {
		return atSource(err)
	}
	ours, err := s.Target.access(ctx)
	if err != nil {
		return atTarget(err)
	}
	target := adminv1.NewAccessServiceClient(s.Target.Admin)
	for _, r := range theirs.revocations {
		if slices.ContainsFunc(ours.revocations, func(own *adminv1.Revocation) bool { return own.KeyId == r.KeyId }) {
			continue
		}
		_, err := target.RevokeCertificate(ctx, &adminv1.RevokeCertificateRequest{KeyId: r.KeyId, Role: r.Role, Who: r.Who})
		if errorinfo.Decode(err).Detail == wire.DetailNoCertificates {
			s.note("revocations", "the revocations are not copied: %s", textOf(err))
			break
		} else if err != nil {
			return atTarget(err)
		}
	}
	for _, q := range theirs.quotas {
		if !slices.ContainsFunc(ours.quotas, func(own *adminv1.Quota) bool { return proto.Equal(own, q) }) {
			_, err := adminv1.NewQuotaServiceClient(s.Target.Admin).SetQuota(ctx, &adminv1.SetQuotaRequest{Quota: q})
			if err != nil {
				return atTarget(err)
			}
		}
	}
	order := map[string]int{"deny": -2, "member": -1} // "allow" is 0, and comes last
	slices.SortStableFunc(theirs.rules, func(a, b *adminv1.Rule) int {
		return cmp.Compare(order[a.Effect], order[b.Effect])
	})
	for _, r := range theirs.rules {
		if !ours.has(r) {
			if _, err := target.AddRule(ctx, &adminv1.AddRuleRequest{Rule: r}); err != nil {
				return fmt.Errorf("ACL %d: %w", r.Id, atTarget(err))
			}
		}
	}
	s.noteOwnAccess(&theirs, &ours)
	return nil
}

// noteOwnAccess tells the user of ACLs and quotas that only the target has. They are not removed: the source may
// have deleted them, but the target may also need them for itself.
func (s *Standby) noteOwnAccess(theirs, ours *accessSettings) {
	for _, r := range ours.rules {
		if !theirs.has(r) {
			s.note(fmt.Sprint("ACL ", r.Id), "only the target has the ACL %q; `tidewire acl rm %d` removes it there",
				describeRule(r), r.Id)
		}
	}
	for _, q := range ours.quotas {
		if !slices.ContainsFunc(theirs.quotas, func(other *adminv1.Quota) bool { return other.Who == q.Who }) {
			s.note("quota "+q.Who, "only the target has a quota for %s; `tidewire quota rm` removes it there",
				prose.Printable(q.Who))
		}
	}
}
