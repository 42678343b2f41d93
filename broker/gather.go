package broker

import (
	"cmp"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// The first node of Config.Nodes begins the cluster alone, and the others join a moment later. Until they have, a new stream would get fewer
// replicas than the operator means it to have.

// gathered returns how many nodes have joined the cluster so far, and how many Config.Nodes lists.
func (n *Node) gathered() (joined, listed int) {
	return n.catalog.State().Joined(), len(splitAddresses(n.config().Nodes))
}

// checkGathered returns an error while a stream with so many replicas has to wait for nodes of Config.Nodes. 0 means the default number.
func (n *Node) checkGathered(replicas uint8) error {
	joined, listed := n.gathered()
	if joined >= min(listed, int(cmp.Or(replicas, cluster.DefaultReplicas))) {
		return nil
	}
	return &wire.Error{Code: wire.CodeNotLeader, Bits: wire.ErrorRetriable, RetryAfter: 100 * time.Millisecond, Message: fmt.Sprintf(
		"only %d of the %d nodes of cluster.nodes have joined: new streams wait until they can have their replicas", joined, listed)}
}

// gatherProblems says that nodes of Config.Nodes have not joined yet.
func (n *Node) gatherProblems() []string {
	if joined, listed := n.gathered(); joined < listed {
		return []string{fmt.Sprintf("Only %d of the %d nodes of cluster.nodes have joined. New streams wait until they can have their replicas. "+
			"Start the other nodes, or look at their logs.", joined, listed)}
	}
	return nil
}
