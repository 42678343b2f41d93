package access_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth/creds"
)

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
