package env

import (
	"fmt"
	"net"
	"strconv"
	"strings"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// Identity says which node this is, and of which cluster. It is stored in the file node.json.
type Identity struct {
	Format      int      `json:"format"`
	Cluster     [16]byte `json:"-"`
	ClusterHex  string   `json:"cluster"` // chosen once, when the cluster began
	Node        uint64   `json:"node"`
	Incarnation uint64   `json:"incarnation"`
	WAL         uint32   `json:"wal,omitempty"` // the id of the write-ahead log that the directory had when the file was read
}

// Server returns the node's name in Raft: its number, a dot, and its incarnation.
func (i *Identity) Server() raft.ServerID {
	return raft.ServerID(fmt.Sprintf("%d.%d", i.Node, i.Incarnation))
}

// Joined reports whether the node got its identity from a cluster. Otherwise it began the cluster.
func (i *Identity) Joined() bool { return i.Node != 1 || i.Incarnation != 1 }

// MemberOf returns the catalog's entry for a Raft server. It returns nil if the server is not in the catalog, or is an
// older incarnation of a node.
func (env *Env) MemberOf(server raft.ServerID) *catalog.Node {
	if env.Catalog == nil {
		return nil
	}
	for _, m := range env.Catalog.State().Nodes {
		if m.Server() == server {
			return m
		}
	}
	return nil
}

// NodeOf returns the number of a node by its name in Raft; 0 if it is not a node of this cluster.
func (env *Env) NodeOf(server raft.ServerID) uint64 {
	if server == env.Self {
		return env.Identity.Node
	}
	if m := env.MemberOf(server); m != nil {
		return m.ID
	}
	return 0
}

// NumberIn returns the number of the node in the name of a server, also of one that was replaced.
func NumberIn(server raft.ServerID) (node uint64) {
	number, _, _ := strings.Cut(string(server), ".")
	node, _ = strconv.ParseUint(number, 10, 64)
	return node
}

// AddressOf is the address at which inside clients reach a server; "" if it is not known.
func (env *Env) AddressOf(server raft.ServerID) string {
	switch {
	case server == "":
		return ""
	case server == env.Self:
		return env.Address
	case !env.Clustered:
		return ""
	}
	return env.AddressOfPeer(server)
}

// Nodes returns the nodes of the cluster, with the addresses for clients on this side.
func (env *Env) Nodes(side Side, state *catalog.State) []wire.NodeInfo {
	all := []wire.NodeInfo{env.info(side)}
	for id, m := range state.Nodes {
		if id != env.Identity.Node && m.Address != "" {
			all = append(all, wire.NodeInfo{ID: id, Address: env.addressFor(side, m.Server())})
		}
	}
	return all
}

// Hosts returns the names under which a node without certificates serves HTTP, in addition to IP addresses and
// localhost.
func (env *Env) Hosts() (names []string) {
	cfg := env.Config()
	for name := range strings.SplitSeq(cfg.ConsoleHosts, ",") {
		names = append(names, strings.TrimSpace(name))
	}
	for _, address := range []string{cfg.Address, cfg.AdminAddress, cfg.Advertise, cfg.ExternalAdvertise} {
		if host, _, err := net.SplitHostPort(address); err == nil {
			names = append(names, host)
		}
	}
	return names
}
