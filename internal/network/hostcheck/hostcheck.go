// Package hostcheck protects an HTTP server from the pages of other sites: it checks host names and parses origins.
//
// A site can point its own name at the server's address (DNS rebinding). A browser then takes the server for a part of that
// site, and lets the site read its answers. With TLS this cannot happen, as the server's certificate lacks that name.
package hostcheck

import (
	"net/netip"
	"net/url"
	"slices"
	"strings"
)

// Known reports whether the Host header of a request is one that no other site can have: an IP address, localhost, or
// one of names.
func Known(header string, names []string) bool {
	host := strings.TrimSuffix((&url.URL{Host: header}).Hostname(), ".")
	if _, err := netip.ParseAddr(host); err == nil || strings.EqualFold(host, "localhost") {
		return true
	}
	return host != "" && slices.ContainsFunc(names, func(name string) bool {
		return strings.EqualFold(strings.TrimSuffix(name, "."), host)
	})
}
