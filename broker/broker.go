package broker

import (
	"context"
	"net"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/broker/internal/node"
)

// Version is the release number in this source code.
const Version = env.Version

// Built is the version that a node reports. The program sets it at its start, if it knows from which tag or commit it
// was built.
var Built = Version

// Node is one broker. Start starts it, Stop ends it.
type Node struct{ parts *node.Node }

// Start opens the data directory, recovers what is in it, and serves clients. It returns when every partition takes
// publishes; in a cluster, when a majority of the nodes has answered. If it returns an error, nothing is left running.
// It leaves the garbage collector of the program alone, unless Config.OwnsProcess is set.
//
// Errors: those of cfg, all at once; *DataDirError; those of storage and raft for data that are damaged, foreign or of
// a newer format; those of the listener.
func Start(ctx context.Context, cfg Config) (*Node, error) {
	parts, err := node.Start(ctx, sys.OS{}, env.Config(cfg), Built)
	if err != nil {
		return nil, err
	}
	return &Node{parts}, nil
}

// Stop drains and ends the node. It tells the clients to go, answers what is in flight, and closes everything. It waits
// for clients until ctx ends, but no longer than Config.DrainTimeout.
func (n *Node) Stop(ctx context.Context) error { return n.parts.Stop(ctx) }

// Reconfigure applies the changes in cfg. If cfg has any error, it changes nothing. It returns the names of the fields
// that changed, and of those that differ but need a restart; these keep their values. It does not look at fields that
// the program sets and not its user (Logger, Authorizer, Clock, Fatal). Safe for concurrent use.
func (n *Node) Reconfigure(cfg Config) (changed, restart []string, err error) {
	return n.parts.Reconfigure(env.Config(cfg))
}

// Addr is the address the node listens on.
func (n *Node) Addr() net.Addr { return n.parts.Addr() }

// AdminAddr is where HTTP and gRPC are served: Addr, unless they have an address of their own.
func (n *Node) AdminAddr() net.Addr { return n.parts.Port.AdminAddr() }

// KafkaAddr returns where programs that speak Kafka's protocol can begin, or nil if the node does not serve them.
func (n *Node) KafkaAddr() net.Addr { return n.parts.Port.KafkaAddr() }

// NATSAddr returns where programs that speak the protocol of NATS are served, or nil.
func (n *Node) NATSAddr() net.Addr { return n.parts.NATS.Addr() }

// Failed is closed when the node can serve no more and its process should end; Err says why.
func (n *Node) Failed() <-chan struct{} { return n.parts.Failed() }

// Err is what failed, or nil.
func (n *Node) Err() error { return n.parts.Err() }

// Syncs returns the highest number of concurrent fdatasync calls of partitions since Syncs was last called.
func (n *Node) Syncs() int { return n.parts.Syncs() }

type (
	// DiskState is the state of the disk.
	DiskState = disk.DiskState
	// Recovery says what a cluster keeps if it continues from one node.
	Recovery = node.Recovery
	// RecoveredPartition is what the survivor has of a partition.
	RecoveredPartition = node.RecoveredPartition
)

// Recover lets a cluster that has lost most of its disks continue from the data directory of one stopped node. It calls
// confirm before it changes anything, and stops if confirm returns an error. Afterwards the node starts alone. All
// other nodes count as lost: new ones replace them, and their old data are refused. If Recover is interrupted, the node
// does not start until another call has finished.
//
// Errors: that of confirm; *DataDirError, also while another node of the cluster runs; those of storage and raft for
// data that cannot be read.
func Recover(ctx context.Context, dir string, confirm func(*Recovery) error) error {
	return node.Recover(ctx, dir, confirm)
}
