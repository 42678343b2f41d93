package console

import (
	"mime"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
)

// A page of another site can make a browser send requests to a node that the site itself cannot reach. The browser even adds the user's
// certificate. The functions here refuse such requests.

// knownHost reports whether the Host header of a request is one that no other site can have. Otherwise a site could point its own name at the
// node's address (DNS rebinding), and the browser would take the console for a part of that site. With TLS this cannot happen, as the node's
// certificate lacks that name.
func knownHost(header string, names []string) bool {
	host := strings.TrimSuffix((&url.URL{Host: header}).Hostname(), ".")
	if _, err := netip.ParseAddr(host); err == nil || strings.EqualFold(host, "localhost") {
		return true
	}
	return host != "" && slices.ContainsFunc(names, func(name string) bool { return strings.EqualFold(strings.TrimSuffix(name, "."), host) })
}

var sameOrigin = http.NewCrossOriginProtection()

// refuseCall returns why a request cannot be a call of the console's own page, or 0.
//
// The type of the body protects older browsers too, which do not say where a request comes from. A page may send JSON to another site only if
// that site agrees first (CORS), and the node never does.
func refuseCall(r *http.Request) (status int, why string) {
	kind, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
	switch {
	case r.Method != http.MethodPost:
		return http.StatusMethodNotAllowed, "a call needs the method POST"
	case sameOrigin.Check(r) != nil:
		return http.StatusForbidden, "the request comes from a page of another site"
	case kind != "application/json":
		return http.StatusUnsupportedMediaType, "a call needs the Content-Type application/json"
	}
	return 0, ""
}
