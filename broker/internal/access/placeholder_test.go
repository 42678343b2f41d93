package access

import (
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/env"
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
			if got := Placeholders(&env.Config{Secret: secret}); len(got) != want {
				t.Errorf("%q: %v", secret, got)
			}
		}
	}
}
