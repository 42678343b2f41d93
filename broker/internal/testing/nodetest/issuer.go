package nodetest

import (
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/auth/issuers"
)

// Trusts makes a node accept the tokens of an issuertest.Issuer, with the prefix corp.
func Trusts(is interface {
	Settings() (url, keys, audience string)
}) func(*env.Config) {
	url, keys, audience := is.Settings()
	return func(c *env.Config) {
		c.Issuers = []issuers.Config{{Prefix: "corp", URL: url, Keys: keys, Audiences: []string{audience}}}
	}
}
