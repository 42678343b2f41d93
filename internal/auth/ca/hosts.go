package ca

import (
	"crypto/x509"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/net/idna"
)

var hostname = regexp.MustCompile(
	`^(\*\.)?([a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9_])?\.)*[a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9_])?$`)

// ParseHost returns a host as certificates have it: an IP address, or a name in lower case. A name may begin with "*.".
// Exactly one of name and ip is set.
func ParseHost(host string) (name string, ip net.IP, err error) {
	s := strings.TrimSuffix(strings.TrimSpace(host), ".")
	if strings.HasPrefix(s, "[") && strings.HasSuffix(s, "]") {
		s = s[1 : len(s)-1]
	}
	if addr, err := netip.ParseAddr(s); err == nil {
		if addr.IsUnspecified() {
			return "", nil, fmt.Errorf("%s is not the address of one machine: give the address or name that clients use", s)
		}
		return "", addr.WithZone("").Unmap().AsSlice(), nil
	}
	if at, _, err := net.SplitHostPort(s); err == nil && !strings.Contains(s, "/") {
		return "", nil, fmt.Errorf("%q has a port: give only the host, %s", host, at)
	}
	if ascii, err := idna.Lookup.ToASCII(strings.TrimPrefix(s, "*.")); err == nil {
		s = s[:len(s)-len(strings.TrimPrefix(s, "*."))] + ascii
	}
	s = strings.ToLower(s)
	if len(s) > 253 || !hostname.MatchString(s) {
		return "", nil, fmt.Errorf("%q is not a host: give a name such as a.example.org, or an IP address", host)
	}
	return s, nil, nil
}

// hostsOf returns the DNS names and IP addresses in a certificate.
func hostsOf(cert *x509.Certificate) []string {
	hosts := slices.Clone(cert.DNSNames)
	for _, ip := range cert.IPAddresses {
		hosts = append(hosts, ip.String())
	}
	return hosts
}

// nodeHosts returns the hosts for a node's certificate: the given ones, the node's own name if it is a valid host name,
// and the loopback addresses.
func nodeHosts(node string, hosts []string) (names []string, ips []net.IP, err error) {
	add := func(host string) error {
		name, ip, err := ParseHost(host)
		if ip != nil && !slices.ContainsFunc(ips, ip.Equal) {
			ips = append(ips, ip)
		}
		if name != "" && !slices.Contains(names, name) {
			names = append(names, name)
		}
		return err
	}
	for _, h := range hosts {
		if err := add(h); err != nil {
			return nil, nil, err
		}
	}
	_ = add(node) // a name such as a@b is not a host
	for _, h := range []string{"localhost", "127.0.0.1", "::1"} {
		_ = add(h)
	}
	return names, ips, nil
}
