package console

import (
	"cmp"
	"context"
	"net"
	"slices"

	"google.golang.org/grpc/peer"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/proto/wire"
)

// settings say how the node serves the console.
type settings struct {
	Off      bool
	Writable bool     // the console may change something
	TLS      bool     // the node has certificates
	Hosts    []string // names under which a node without certificates serves it, in addition to IP addresses and localhost
	Server   string   // address of the node for clients, for the command lines that the console shows
	Cluster  string   // name of the cluster, for people

	// TokenEndpoints are the URLs at which the page may ask OIDC issuers for tokens.
	TokenEndpoints []string
}

// settings returns the settings that apply at present.
func (c *Console) settings() settings {
	cfg := c.env.Config()
	var endpoints []string
	for _, issuer := range c.guard.Issuers.SignIn() {
		endpoints = append(endpoints, issuer.Endpoints.Token)
	}
	return settings{
		Off:            cfg.ConsoleMode == env.ConsoleOff,
		Writable:       cfg.ConsoleMode == env.ConsoleWrite,
		TLS:            c.env.Certs != nil,
		Hosts:          c.env.Hosts(),
		Server:         c.env.Address,
		Cluster:        cmp.Or(cfg.ClusterName, c.env.Identity.ClusterHex[:8]),
		TokenEndpoints: endpoints,
	}
}

// transitAccount returns an empty account in the transit budget for the sender of a request.
func (c *Console) transitAccount(conn net.Conn, authorization []string) *memory.Account {
	name, _ := c.gate.ProvenName(&calls.Call{Conn: &calls.Conn{Conn: conn}, Authorization: authorization})
	return c.env.Memory.Transit.Open().For(name)
}

// readableFilters returns filters for the parts of a stream that a client may read, within filter unless that is empty.
// It returns nil if the client may read all of that, or nothing.
func (c *Console) readableFilters(id *auth.Identity, stream, filter string) []string {
	st := c.env.Catalog.State().Stream(stream)
	switch {
	case st == nil:
		return nil
	case filter == "":
		return c.guard.Readable(id, st.AllSubjects())
	case wire.ValidFilter(filter) != nil:
		return nil
	}
	return slices.DeleteFunc(c.guard.Readable(id, []string{filter}), func(part string) bool {
		return !env.Overlaps(st, part)
	})
}

// otherNodes returns where the other nodes serve the console to the caller in ctx, ordered by node. It assumes that all
// nodes have the same port in admin.listen, because the catalog has only their client addresses.
func (c *Console) otherNodes(ctx context.Context) []wire.NodeInfo {
	side := env.Inside
	if p, ok := peer.FromContext(ctx); ok {
		side = c.env.SideOf(p.LocalAddr)
	}
	others := c.env.Nodes(side, c.env.Catalog.State())[1:] // the first is this node
	slices.SortFunc(others, func(a, b wire.NodeInfo) int { return cmp.Compare(a.ID, b.ID) })
	if _, port, err := net.SplitHostPort(c.env.Config().AdminAddress); err == nil {
		for i := range others {
			host, _, _ := net.SplitHostPort(others[i].Address)
			others[i].Address = net.JoinHostPort(host, port)
		}
	}
	return others
}
