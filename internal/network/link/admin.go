package link

import (
	"context"
	"net"
)

// MCPAgent is the client name of `tidewire mcp`, and begins the user agent of its admin calls.
const MCPAgent = "tidewire-mcp"

// Access is what the admin package borrows from a client to reach the gRPC API.
type Access struct {
	// Address returns the address of a node that the client is connected to. If other is true, it prefers a different
	// node from the one before.
	Address func(ctx context.Context, other bool) (string, error)
	// Dial opens a connection for HTTP/2, with the dialer and the TLS settings of the client.
	Dial func(ctx context.Context, address string) (net.Conn, error)
	// Backoff waits before an attempt is repeated. It fails if ctx ends or the client is closed.
	Backoff func(ctx context.Context, attempt int) error
	// Token returns the token for one call, or "" if the client has none. With a token, Dial uses TLS. If the call fails,
	// again takes its *client.Error, and reports whether a later token can help.
	Token func(ctx context.Context) (token string, again func(error) bool, err error)
	// Name is the name of the application.
	Name string
}

// AccessOf returns the Access of a *client.Client. That package sets it, so that it need not export these parts.
var AccessOf func(client any) Access

// AdminElsewhere is the reason of the gRPC error by which a node names the address of its admin API.
const AdminElsewhere = "ADMIN_ELSEWHERE"

// AdminAddress returns where to dial for the admin API. address is that of the node, and named is what the node has
// given in its AdminElsewhere error. The result is "" if named is not a valid address.
func AdminAddress(address, named string) string {
	host, port, err := net.SplitHostPort(named)
	if err != nil {
		return ""
	}
	if ip := net.ParseIP(host); ip != nil && ip.IsUnspecified() { // the same machine, then
		host, _, _ = net.SplitHostPort(address)
	}
	return net.JoinHostPort(host, port)
}
