package access_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth/creds"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func TestAccessServiceErrors(t *testing.T) {
	a := Administer(t, StartNode(t, t.TempDir()))
	access := adminv1.NewAccessServiceClient(a.Conn)
	add := func(r *adminv1.Rule) error {
		_, err := access.AddRule(a.Ctx, &adminv1.AddRuleRequest{Rule: r})
		return err
	}
	a.Refused(add(nil), codes.InvalidArgument, "BAD_REQUEST")
	a.Refused(add(&adminv1.Rule{Effect: "allow", Who: "a", Rights: []string{"fly"}, Subject: "x"}), codes.InvalidArgument, "BAD_REQUEST")
	a.Refused(add(&adminv1.Rule{Effect: "deny", Who: "*", Rights: []string{"admin"}, Subject: "x"}), codes.FailedPrecondition, "LOCKOUT")
	_, err := access.Explain(a.Ctx, &adminv1.ExplainRequest{Who: "a", Right: "read", Subject: "x..y"})
	a.Refused(err, codes.InvalidArgument, "BAD_REQUEST")
	_, err = access.RemoveRule(a.Ctx, &adminv1.RemoveRuleRequest{RuleId: 2})
	a.Refused(err, codes.NotFound, "UNKNOWN_RULE")
	_, err = access.RemoveRule(a.Ctx, &adminv1.RemoveRuleRequest{RuleId: 1})
	a.Refused(err, codes.FailedPrecondition, "LOCKOUT")
	_, err = access.CreateToken(a.Ctx, &adminv1.CreateTokenRequest{Who: "a"})
	a.Refused(err, codes.FailedPrecondition, "NO_TOKENS")
	secret := creds.NewToken(creds.Fingerprint{}).String()
	_, err = access.RevokeToken(a.Ctx, &adminv1.RevokeTokenRequest{TokenId: secret})
	a.Refused(err, codes.InvalidArgument, "BAD_REQUEST")
	if strings.Contains(status.Convert(err).String(), secret) {
		t.Errorf("the error has the secret: %v", err)
	}
	if r, err := access.ListRules(a.Ctx, &adminv1.ListRulesRequest{}); err != nil || len(r.Rules) != 1 || r.Enforced {
		t.Errorf("after refused changes: %v, %v", r, err)
	}
}

func TestTokenInPlaceOfAName(t *testing.T) {
	audit := filepath.Join(t.TempDir(), "audit")
	a := Administer(t, StartNode(t, t.TempDir(), func(c *env.Config) { c.AuditLog = audit }))
	access, quotas, token := adminv1.NewAccessServiceClient(a.Conn), adminv1.NewQuotaServiceClient(a.Conn), creds.NewToken(creds.Fingerprint{})
	refused := func(_ any, err error) {
		t.Helper()
		if status.Code(err) != codes.InvalidArgument || strings.Contains(status.Convert(err).String(), token.Secret) {
			t.Errorf("got %v; want a refusal without the token", err)
		}
	}
	who := token.String()
	refused(access.AddRule(a.Ctx, &adminv1.AddRuleRequest{Rule: &adminv1.Rule{Effect: "member", Who: who, Role: "ops"}}))
	refused(access.Explain(a.Ctx, &adminv1.ExplainRequest{Who: who, Right: "read", Subject: "x"}))
	refused(access.ListRules(a.Ctx, &adminv1.ListRulesRequest{Who: who}))
	refused(quotas.SetQuota(a.Ctx, &adminv1.SetQuotaRequest{Quota: &adminv1.Quota{Who: who, Limits: &adminv1.QuotaAmounts{Streams: 1}}}))
	refused(quotas.ListQuotas(a.Ctx, &adminv1.ListQuotasRequest{Who: who}))
	refused(quotas.RemoveQuota(a.Ctx, &adminv1.RemoveQuotaRequest{Who: who}))
	var log []byte
	Eventually(t, "the audit log is written", func() bool { log, _ = os.ReadFile(audit); return strings.Contains(string(log), "RemoveQuota") })
	if strings.Contains(string(log), token.Secret) {
		t.Errorf("the audit log has the token:\n%s", log)
	}
}

// The rules decide who may change them, and the client that changes them keeps that right.
func TestAccessServiceUnderRules(t *testing.T) {
	authority := NewCA(t)
	n := StartSecure(t, authority)
	as := func(name string) adminv1.AccessServiceClient {
		dir, err := creds.Open(authority.Client(name), creds.Client)
		if err != nil {
			t.Fatal(err)
		}
		conn, err := grpc.NewClient(n.Addr().String(), grpc.WithTransportCredentials(credentials.NewTLS(dir.ClientConfig("127.0.0.1", "h2"))))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		return adminv1.NewAccessServiceClient(conn)
	}
	a, admin, ann := &Api{T: t, Ctx: t.Context()}, as("admin"), as("ann")
	_, err := ann.ListRules(a.Ctx, &adminv1.ListRulesRequest{})
	a.Refused(err, codes.PermissionDenied, "DENIED")
	_, err = ann.CreateToken(a.Ctx, &adminv1.CreateTokenRequest{Who: "admin"})
	a.Refused(err, codes.PermissionDenied, "DENIED")

	added, err := admin.AddRule(a.Ctx, &adminv1.AddRuleRequest{Rule: &adminv1.Rule{Effect: "allow", Who: "ann", Rights: []string{"admin"}, Subject: ">"}})
	if err != nil || !added.Enforced {
		t.Fatal(added, err)
	}
	first := &adminv1.RemoveRuleRequest{RuleId: 1}
	_, err = admin.RemoveRule(a.Ctx, first) // the name ann might be mistyped
	a.Refused(err, codes.FailedPrecondition, "LOCKOUT")
	if r, err := ann.RemoveRule(a.Ctx, first); err != nil || r.Rule.GetWho() != "admin" {
		t.Errorf("%v, %v", r, err)
	}
	_, err = admin.ListRules(a.Ctx, &adminv1.ListRulesRequest{})
	a.Refused(err, codes.PermissionDenied, "DENIED")
}
