package broker

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/creds"
)

func TestAccessServiceErrors(t *testing.T) {
	a := administer(t, startNode(t, t.TempDir()))
	access := adminv1.NewAccessServiceClient(a.conn)
	add := func(r *adminv1.Rule) error {
		_, err := access.AddRule(a.ctx, &adminv1.AddRuleRequest{Rule: r})
		return err
	}
	a.refused(add(nil), codes.InvalidArgument, "BAD_REQUEST")
	a.refused(add(&adminv1.Rule{Effect: "allow", Who: "a", Rights: []string{"fly"}, Subject: "x"}), codes.InvalidArgument, "BAD_REQUEST")
	a.refused(add(&adminv1.Rule{Effect: "deny", Who: "*", Rights: []string{"admin"}, Subject: "x"}), codes.FailedPrecondition, "LOCKOUT")
	_, err := access.Explain(a.ctx, &adminv1.ExplainRequest{Who: "a", Right: "read", Subject: "x..y"})
	a.refused(err, codes.InvalidArgument, "BAD_REQUEST")
	_, err = access.RemoveRule(a.ctx, &adminv1.RemoveRuleRequest{RuleId: 2})
	a.refused(err, codes.NotFound, "UNKNOWN_RULE")
	_, err = access.RemoveRule(a.ctx, &adminv1.RemoveRuleRequest{RuleId: 1})
	a.refused(err, codes.FailedPrecondition, "LOCKOUT")
	_, err = access.CreateToken(a.ctx, &adminv1.CreateTokenRequest{Who: "a"})
	a.refused(err, codes.FailedPrecondition, "NO_TOKENS")
	secret := creds.NewToken(creds.Fingerprint{}).String()
	_, err = access.RevokeToken(a.ctx, &adminv1.RevokeTokenRequest{TokenId: secret})
	a.refused(err, codes.InvalidArgument, "BAD_REQUEST")
	if strings.Contains(status.Convert(err).String(), secret) {
		t.Errorf("the error has the secret: %v", err)
	}
	if r, err := access.ListRules(a.ctx, &adminv1.ListRulesRequest{}); err != nil || len(r.Rules) != 1 || r.Enforced {
		t.Errorf("after refused changes: %v, %v", r, err)
	}
}

func TestTokens(t *testing.T) {
	authority := newCA(t)
	var ahead atomic.Int64
	now := func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
	n := startSecure(t, authority, func(c *Config) { c.Clock = now })
	authority.writeKey(n.certs.Path())
	s := &accessService{n: n}

	for name, bad := range map[string]*adminv1.CreateTokenRequest{
		"nobody":            {},
		"a node and client": {Who: "a", Node: true},
		"a bad name":        {Who: "a b"},
		"no time":           {Who: "a", Lifetime: durationpb.New(0)},
		"eternity":          {Who: "a", Lifetime: durationpb.New(1 << 62)},
		"more than that":    {Who: "a", Lifetime: &durationpb.Duration{Seconds: 1 << 62}},
	} {
		if r, err := s.CreateToken(t.Context(), bad); err == nil {
			t.Errorf("a token for %s: %v", name, r)
		}
	}
	for _, x := range []struct {
		request  *adminv1.CreateTokenRequest
		lifetime time.Duration
	}{
		{&adminv1.CreateTokenRequest{Who: "billing"}, 30 * 24 * time.Hour},
		{&adminv1.CreateTokenRequest{Node: true}, 24 * time.Hour},
		{&adminv1.CreateTokenRequest{Who: "billing", Lifetime: durationpb.New(time.Minute)}, time.Minute},
	} {
		r, err := s.CreateToken(t.Context(), x.request)
		if err != nil {
			t.Fatal(err)
		}
		shown, err := creds.ParseToken(r.Secret)
		if err != nil || shown.ID != r.Token.Id || shown.CA != creds.FingerprintOf(authority.cert) || strings.Contains(r.Token.String(), shown.Secret) {
			t.Errorf("%v, %v", r, err)
		}
		if got := r.Token.ExpireTime.AsTime().Sub(r.Token.CreateTime.AsTime()); got != x.lifetime {
			t.Errorf("%v is valid for %s", x.request, got)
		}
		if known := n.catalog.State().CurrentAccess().Verify(shown, now()); known == nil || known.Name != x.request.Who || known.Node != x.request.Node {
			t.Errorf("the catalog has %+v", known)
		}
	}
	list := func(want int) []*adminv1.Token {
		t.Helper()
		r, err := s.ListTokens(t.Context(), nil)
		if err != nil || len(r.Tokens) != want {
			t.Fatalf("%v, %v; want %d tokens", r, err, want)
		}
		return r.Tokens
	}
	all := list(3)
	ahead.Store(int64(time.Hour))
	list(2) // the last has expired
	if r, err := s.RevokeToken(t.Context(), &adminv1.RevokeTokenRequest{TokenId: all[0].Id}); err != nil || r.Token.GetWho() != "billing" {
		t.Errorf("%v, %v", r, err)
	}
	if r, err := s.RevokeToken(t.Context(), &adminv1.RevokeTokenRequest{TokenId: all[0].Id}); err != nil || r.Token != nil {
		t.Errorf("revoked again: %v, %v", r, err)
	}
	if left := list(1); !left[0].Node {
		t.Errorf("left is %v", left)
	}
}

// The rules decide who may change them, and the client that changes them keeps that right.
func TestAccessServiceUnderRules(t *testing.T) {
	authority := newCA(t)
	n := startSecure(t, authority)
	as := func(name string) adminv1.AccessServiceClient {
		dir, err := creds.Open(authority.client(name), creds.Client)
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
	a, admin, ann := &api{t: t, ctx: t.Context()}, as("admin"), as("ann")
	_, err := ann.ListRules(a.ctx, &adminv1.ListRulesRequest{})
	a.refused(err, codes.PermissionDenied, "DENIED")
	_, err = ann.CreateToken(a.ctx, &adminv1.CreateTokenRequest{Who: "admin"})
	a.refused(err, codes.PermissionDenied, "DENIED")

	added, err := admin.AddRule(a.ctx, &adminv1.AddRuleRequest{Rule: &adminv1.Rule{Effect: "allow", Who: "ann", Rights: []string{"admin"}, Subject: ">"}})
	if err != nil || !added.Enforced {
		t.Fatal(added, err)
	}
	first := &adminv1.RemoveRuleRequest{RuleId: 1}
	_, err = admin.RemoveRule(a.ctx, first) // the name ann might be mistyped
	a.refused(err, codes.FailedPrecondition, "LOCKOUT")
	if r, err := ann.RemoveRule(a.ctx, first); err != nil || r.Rule.GetWho() != "admin" {
		t.Errorf("%v, %v", r, err)
	}
	_, err = admin.ListRules(a.ctx, &adminv1.ListRulesRequest{})
	a.refused(err, codes.PermissionDenied, "DENIED")
}
