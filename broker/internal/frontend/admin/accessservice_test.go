package admin_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth/creds"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func TestTokens(t *testing.T) {
	authority := NewCA(t)
	var ahead atomic.Int64
	now := func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
	n := StartSecure(t, authority, func(c *env.Config) { c.Clock = now })
	authority.WriteKey(n.Certs.Path())
	s := n.Manager.Admin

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
		if err != nil || shown.ID != r.Token.Id || shown.CA != creds.FingerprintOf(authority.Cert) || strings.Contains(r.Token.String(), shown.Secret) {
			t.Errorf("%v, %v", r, err)
		}
		if got := r.Token.ExpireTime.AsTime().Sub(r.Token.CreateTime.AsTime()); got != x.lifetime {
			t.Errorf("%v is valid for %s", x.request, got)
		}
		if known := n.Catalog.State().CurrentAccess().Verify(shown, now()); known == nil || known.Name != x.request.Who || known.Node != x.request.Node {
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

// TestNodeTokenNeedsKey asks for a token for nodes where no node can make certificates.
func TestNodeTokenNeedsKey(t *testing.T) {
	t.Parallel()
	ca := NewCA(t)
	nodes := StartSecureCluster(t, ca, 3)
	create := func() error {
		_, err := nodes[0].Manager.Admin.CreateToken(t.Context(), &adminv1.CreateTokenRequest{Node: true})
		return err
	}
	if err := create(); err == nil || !strings.Contains(err.Error(), "ca.key") {
		t.Errorf("without ca.key: %v", err)
	}
	ca.WriteKey(nodes[1].Certs.Path())
	if err := create(); err != nil {
		t.Errorf("when the other node has ca.key: %v", err)
	}
}
