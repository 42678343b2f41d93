package copies

import (
	"cmp"
	"context"
	"encoding/json"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/backup"
	"github.com/tidewire/tidewire/internal/text/errorinfo"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// backupQuotas fetches the cluster's quotas, in the form in which a backup stores them.
func backupQuotas(ctx context.Context, cn *cli.Connection) (out []backup.Quota, err error) {
	var all []auth.Quota
	err = cn.Quotas(ctx, "the quotas cannot be read", func(ctx context.Context, s adminv1.QuotaServiceClient) (err error) {
		all, err = cli.ListQuotas(ctx, s)
		return err
	})
	for _, q := range all {
		limits, _ := json.Marshal(q.Limits) // numbers always encode
		out = append(out, backup.Quota{Who: q.Who, Limits: limits})
	}
	return out, err
}

// addQuotas restores the quotas of a backup. It skips each client or role that has a quota in the cluster.
func addQuotas(ctx context.Context, cn *cli.Connection, quotas []backup.Quota, note func(string, ...any)) error {
	for _, saved := range quotas {
		q := auth.Quota{Who: saved.Who}
		if err := json.Unmarshal(saved.Limits, &q.Limits); err != nil {
			note("the quota of %s is not restored: %v", q.Who, err)
			continue
		}
		const what = "the streams are restored, but not all quotas, and no ACLs"
		err := cn.Quotas(ctx, what, func(ctx context.Context, s adminv1.QuotaServiceClient) error {
			got, err := s.ListQuotas(ctx, &adminv1.ListQuotasRequest{Who: q.Who})
			if err != nil || cli.QuotaOf(got.Quotas, q.Who) != nil {
				return err
			}
			return cli.PutQuota(ctx, s, q)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// backupRevocations fetches the cluster's revoked certificates for a backup. It returns none if the user may not
// see them.
func backupRevocations(ctx context.Context, cn *cli.Connection) (out []backup.Revocation, err error) {
	err = cn.Access(ctx, "the revocations cannot be read", func(ctx context.Context, s adminv1.AccessServiceClient) error {
		got, err := s.ListRevocations(ctx, &adminv1.ListRevocationsRequest{})
		if status.Code(err) == codes.PermissionDenied {
			return nil
		}
		for _, r := range got.GetRevocations() {
			out = append(out, backup.Revocation{Key: r.KeyId, Role: r.Role, Who: r.Who})
		}
		return err
	})
	return out, err
}

// addRevocations restores the revocations of a backup. If the node cannot revoke certificates at all, it only tells
// the user, and returns no error.
func addRevocations(ctx context.Context, cn *cli.Connection, all []backup.Revocation, note func(string, ...any)) error {
	for _, r := range all {
		var unsupported error
		what := "the streams are restored, but no ACLs, because the certificate of " +
			prose.Printable(cmp.Or(r.Who, r.Key)) + " cannot be revoked again"
		err := cn.Access(ctx, what, func(ctx context.Context, s adminv1.AccessServiceClient) error {
			_, err := s.RevokeCertificate(ctx, &adminv1.RevokeCertificateRequest{KeyId: r.Key, Role: r.Role, Who: r.Who})
			if errorinfo.Decode(err).Detail == wire.DetailNoCertificates {
				unsupported = err
				return nil
			}
			return err
		})
		if unsupported != nil {
			note("the revoked certificates are valid in this cluster: %s", status.Convert(unsupported).Message())
			return nil
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// addRules restores the ACLs of a backup.
func addRules(ctx context.Context, cn *cli.Connection, rules []backup.Rule) error {
	for _, r := range rules {
		err := cn.Access(ctx, "the streams are restored, but not all ACLs",
			func(ctx context.Context, s adminv1.AccessServiceClient) error {
				_, err := s.AddRule(ctx, &adminv1.AddRuleRequest{
					Rule: &adminv1.Rule{Effect: r.Effect, Who: r.Who, Rights: r.Rights, Subject: r.Subject, Role: r.Role},
				})
				return err
			})
		if err != nil {
			return err
		}
	}
	return nil
}

// backupRules fetches the cluster's ACLs for a backup. It returns none if the user may not see them.
func backupRules(ctx context.Context, cn *cli.Connection) (out []backup.Rule, err error) {
	err = cn.Access(ctx, "the ACLs cannot be read", func(ctx context.Context, s adminv1.AccessServiceClient) error {
		got, err := s.ListRules(ctx, &adminv1.ListRulesRequest{})
		if status.Code(err) == codes.PermissionDenied {
			return nil
		}
		for _, r := range got.GetRules() {
			out = append(out, backup.Rule{Effect: r.Effect, Who: r.Who, Rights: r.Rights, Subject: r.Subject, Role: r.Role})
		}
		return err
	})
	return out, err
}
