package console

import (
	"net/url"
	"regexp"
	"strings"
)

// policy returns the Content-Security-Policy. It lets the page load only from its own node, run no inline script, and
// turn no string into HTML. The page may also call the token endpoints.
func policy(tokenEndpoints []string) string {
	connect := "'self'"
	for _, endpoint := range tokenEndpoints {
		if source, ok := sourceOf(endpoint); ok {
			connect += " " + source
		}
	}
	return "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src " + connect + "; " +
		"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"
}

// plainOrigin matches what a policy can name, but no wildcard. A policy has no syntax for IPv6 addresses.
var plainOrigin = regexp.MustCompile(`^https?://[A-Za-z0-9.-]+(:[0-9]+)?$`)

var escapeSeparators = strings.NewReplacer(";", "%3B", ",", "%2C")

// sourceOf returns the source expression for a URL. The URL comes from an issuer, which must not be able to add
// anything else to the policy.
func sourceOf(endpoint string) (string, bool) {
	u, err := url.Parse(endpoint)
	if err != nil {
		return "", false
	}
	origin := u.Scheme + "://" + u.Host
	return origin + escapeSeparators.Replace(u.EscapedPath()), plainOrigin.MatchString(origin)
}
