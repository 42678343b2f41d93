// Package localname connects to names below .localhost, also on machines whose resolver does not know them.
//
// These names mean this machine (RFC 6761, 6.3). The nodes of deploy/image/compose.yaml have such names: between
// containers they resolve to a container, and on the host they lead to its published port. So the resolver is asked
// first.
package localname

import (
	"context"
	"net"
	"strings"
	"time"
)

// lookupTime limits the wait for the resolver, which may not answer at all on a machine without a network.
const lookupTime = time.Second

// Is reports whether address, which is HOST:PORT, has a name below .localhost.
func Is(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	return strings.HasSuffix(strings.ToLower(strings.TrimSuffix(host, ".")), ".localhost")
}

// Dial connects to any address over TCP. If a name below .localhost does not resolve, Dial connects to 127.0.0.1 instead.
func Dial(ctx context.Context, address string) (net.Conn, error) {
	if Is(address) {
		host, port, _ := net.SplitHostPort(address)
		lookup, cancel := context.WithTimeout(ctx, lookupTime)
		_, err := net.DefaultResolver.LookupHost(lookup, host)
		cancel()
		if err != nil {
			address = net.JoinHostPort("127.0.0.1", port)
		}
	}
	return new(net.Dialer).DialContext(ctx, "tcp", address)
}
