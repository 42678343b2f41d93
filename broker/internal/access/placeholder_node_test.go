package access_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth/creds"
)

func TestPlaceholderSpellings(t *testing.T) {
	for want, secrets := range map[int][]string{
		1: {"${CLUSTER_SECRET}", `"$CLUSTER_SECRET"`, "$cluster_secret", "${SECRET:-fallback}", "prod-${SECRET}", "$(SECRET)",
			"$(cat /run/secret)", "{{ .Values.secret | quote }}", "${{ secrets.CLUSTER }}", "%SECRET%", "$env:SECRET",
			"<your secret>", "<%= @secret %>", "((secret))", "#{Secret}", "@SECRET@", "__SECRET__", "{secret}",
			"$$CLUSTER_SECRET", "$Cluster_Secret", "prod-$CLUSTER_SECRET"},
		0: {"", "9f86d081884c7d659a2feaa0c55ad015", "n4bQgYhMfWWaL+qg/r8T0A==", "pa$$word-with-$igns", "$x7Kq9Lm2Vb8Zr4Tw",
			"$2b$12$R9h/cIPz0gi.URNNX3kh2O", "a{b}c%d%e<f>g${", "/run/secrets/token"},
	} {
		for _, secret := range secrets {
			if got := access.Placeholders(&env.Config{Secret: secret}); len(got) != want {
				t.Errorf("%q: %v", secret, got)
			}
		}
	}
}

func TestPlaceholderStopsOnlyANewNode(t *testing.T) {
	t.Parallel()
	const secret = "${CLUSTER_SECRET}"
	dir, certs := t.TempDir(), NewCA(t).Node("node")
	if err := os.WriteFile(filepath.Join(certs, creds.SecretFile), []byte(secret+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, cfg := range []env.Config{{Secret: secret}, {Token: secret}, {Certs: certs}} {
		cfg.DataDir, cfg.Address = dir, "127.0.0.1:0"
		if said := Refused(t, cfg).Error(); !strings.Contains(said, "unexpanded placeholder") || strings.Contains(said, secret) {
			t.Error(said)
		}
	}
	StopNode(t, StartNode(t, dir))
	core, logs := observer.New(zap.WarnLevel)
	StartNode(t, dir, func(c *env.Config) { c.Secret, c.Logger = secret, zap.New(core) })
	if logs.FilterMessageSnippet("unexpanded placeholder").Len() != 1 {
		t.Errorf("an existing node logs %v", logs.All())
	}
}
