// Package httprules has the rules that the console and the HTTP door share.
package httprules

import (
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
)

// A page of another site can make a browser send requests to a node that the site itself cannot reach. The browser even adds the user's
// certificate. The functions here recognize such requests.

// KnownHost reports whether the Host header of a request is one that no other site can have. Otherwise a site could point its own name at the
// node's address (DNS rebinding), and the browser would take the node for a part of that site. With TLS this cannot happen, as the node's
// certificate lacks that name.
func KnownHost(header string, names []string) bool {
	host := strings.TrimSuffix((&url.URL{Host: header}).Hostname(), ".")
	if _, err := netip.ParseAddr(host); err == nil || strings.EqualFold(host, "localhost") {
		return true
	}
	return host != "" && slices.ContainsFunc(names, func(name string) bool { return strings.EqualFold(strings.TrimSuffix(name, "."), host) })
}

// UnknownHost says why a node refuses a request for which KnownHost is false.
const UnknownHost = "this node has no certificates, so it serves the console and the HTTP API only under names that it knows: " +
	"use its IP address, or add the name to the setting console.hosts"

var sameOrigin = http.NewCrossOriginProtection()

// CrossOrigin reports whether a browser says that a page of another origin has caused a request.
func CrossOrigin(r *http.Request) bool {
	return sameOrigin.Check(&http.Request{Method: http.MethodPost, Host: r.Host, URL: r.URL, Header: r.Header}) != nil // Check lets every GET pass
}
