package peer

import (
	"errors"
	"strconv"
	"strings"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// hasLeft reports whether a server is a node that was removed from the cluster. The ID of a server is
// "NODE.INCARNATION".
func hasLeft(state *catalog.State, server raft.ServerID) bool {
	name, _, _ := strings.Cut(string(server), ".")
	id, err := strconv.ParseUint(name, 10, 64)
	return err == nil && state.Nodes[id] == nil && id <= state.LastNode
}

// isRemoved reports whether a refusal by another node means that this node was removed: the refusal is final, and this
// node's catalog shows that its removal has begun. A node that has left the cluster may never get the catalog's last
// changes, so it cannot rely on those.
func (ps *Peers) isRemoved(refusal error) bool {
	state := ps.Catalog.State()
	me := state.Nodes[ps.Identity.Node]
	beingRemoved := me != nil && me.Removing
	if !beingRemoved && !hasLeft(state, ps.Self) {
		return false
	}
	return errors.Is(refusal, &wire.Error{Code: wire.CodeDenied}) && env.Final(refusal)
}

// NoteExpulsion notes a refusal by another node, and reports whether a majority of the nodes say that this one is
// removed or revoked. key is the ID of the certificate key that this node had when it dialled.
//
// Such a node gets no more changes of the catalog, so it must exit: otherwise it would serve clients by outdated ACLs
// and revocations. Requiring a majority keeps one mistaken node from ending it. A certificate of an unknown CA fails
// with another error, and a new key voids the refusals of the old one.
func (ps *Peers) NoteExpulsion(by *Claim, key string, refusal error) (expelled bool) {
	why := deniedFor(refusal)
	removedOrRevoked := why == env.DeniedRemoved || why == env.DeniedRevoked
	if !removedOrRevoked || by.Cluster != ps.Identity.ClusterHex {
		return false
	}
	nodes := ps.Catalog.State().Nodes
	current := ps.ownKey()
	agree := 0
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.expellers[by.server()] = key
	for _, n := range nodes {
		if refused, ok := ps.expellers[n.Server()]; ok && refused == current {
			agree++
		}
	}
	return agree > len(nodes)/2
}

// ErrRemoved ends a node that was removed from the cluster and still runs.
var ErrRemoved = &env.ClusterError{
	Id: explain.NodeRemoved,
	Err: errors.New(
		"this node has left the cluster: its replicas are on other nodes, and this data directory can never be used again"),
}

// ErrReplaced ends a node that still runs although another one has taken its place.
var ErrReplaced = &env.ClusterError{
	Id:  explain.ClusterRefused,
	Err: errors.New("another node has taken the place of this one: this data directory can never be used again"),
}

// ErrNoSecret is the error of a node that belongs to a cluster and cannot prove that to the other nodes.
var ErrNoSecret = &env.ClusterError{
	Id: explain.ClusterSecret,
	Err: errors.New("this node belongs to a cluster, and has no secret to prove that to the other nodes: " +
		"if they have certificates, name the directory of this node's own with --certs; " +
		"otherwise set cluster.secret, or TIDEWIRE_CLUSTER_SECRET, to the secret that they have"),
}

// NeedSecret returns an error if this node belongs to a cluster and has no secret. It would wait for the other nodes
// for ever.
func (ps *Peers) NeedSecret() error {
	if ps.Clustered {
		return nil
	}
	if !ps.Identity.Joined() && !ps.disk.Data.Exists(disk.StartsFile) {
		return nil
	}
	state, err := catalog.ReadCatalog(ps.disk.CatalogLog)
	if err != nil {
		return err
	}
	me := state.Nodes[ps.Identity.Node]
	joining := ps.Identity.Joined() && (me == nil || me.Server() != ps.Self) // the catalog has not arrived yet
	if joining || len(state.Nodes) > 1 {
		return ErrNoSecret
	}
	return nil
}
