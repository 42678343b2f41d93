package env

import (
	"cmp"
	"net"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// Side says whether a client connects from inside or outside the cluster's network. That decides which addresses of the
// nodes it gets.
type Side uint8

const (
	Inside  Side = iota // the addresses that the nodes use
	Outside             // the external addresses
	Sides               // the number of sides
)

// SideOf returns the side of a connection with this local address. Only the port decides: proxies and NAT change the
// client's address, and most protocols do not say which name the client has dialled.
func (env *Env) SideOf(local net.Addr) Side {
	if tcp, ok := local.(*net.TCPAddr); ok && tcp.Port != 0 {
		cfg := env.Config()
		if tcp.Port == portOf(cfg.ExternalListener()) || tcp.Port == portOf(cfg.NATSExternalListener()) {
			return Outside
		}
	}
	return Inside
}

// ExternalOf returns the external address of a server; "" if it has none.
func (env *Env) ExternalOf(server raft.ServerID) string {
	switch {
	case server == env.Self:
		return env.Config().ExternalAdvertise
	case !env.Clustered:
		return ""
	}
	return env.ExternalOfPeer(server)
}

// addressFor returns the address of a server that a client learns. A node without an external address keeps its inside
// address: the client may reach it there, and can name it in an error otherwise.
func (env *Env) addressFor(side Side, server raft.ServerID) string {
	if side == Inside {
		return env.AddressOf(server)
	}
	return cmp.Or(env.ExternalOf(server), env.AddressOf(server))
}

// WireErrorFor converts an error as WireError does, and gives it the leader's address for a client on this side.
func (env *Env) WireErrorFor(side Side, err error) *wire.Error {
	we := env.WireError(err)
	if side == Inside || we.Leader == "" {
		return we
	}
	forSide := *we // other connections may share we
	forSide.Leader = ""
	for _, m := range env.Catalog.State().Nodes {
		if env.AddressOf(m.Server()) == we.Leader {
			forSide.Leader = env.addressFor(side, m.Server())
		}
	}
	return &forSide
}
