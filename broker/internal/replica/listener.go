package replica

import (
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/raft"
)

// Listener is the layer that serves clients from the node's partitions. It is told of each change that concerns those
// clients. The methods do not block, unless they say so.
type Listener interface {
	// Wakers returns what a new partition calls after each commit.
	Wakers() []Waker

	// Started says that partitions were opened.
	Started(parts []*Partition)
	// NotStarted says that some replicas of a stream could not be opened. Clients have to read it from other nodes.
	NotStarted(st *catalog.Stream)
	// Narrow says that the partitions of a stream are about to serve the new definition st. It returns when no client
	// can read a record with a new subject without permission for that subject.
	Narrow(parts []*Partition, st *catalog.Stream)
	// Updated says that the partitions serve a changed definition of their stream. It returns when the subscriptions
	// that match the new definition read from them.
	Updated(parts []*Partition)
	// Arrived says that clients can read a new replica from now on.
	Arrived(p *Partition)
	// Stopped says that partitions are closing.
	Stopped(parts []*Partition)
	// Stranded says that some replicas are cut off or behind, so clients must not wait for records there.
	Stranded()

	// Changed says that a stream has appeared or changed.
	Changed(st *catalog.Stream)
	// Grown says that a stream has more partitions, and that they accept publishes. states has what their replicas have
	// reported.
	Grown(st *catalog.Stream, states map[uint64]State)
	// Incomplete says that clients cannot read all partitions of a stream on this node.
	Incomplete(st *catalog.Stream)
	// Deleted says that a stream is deleted, whether or not this node has replicas of it.
	// A purged one cannot be undeleted.
	Deleted(st *catalog.Stream, purged bool)
}

// Waker wakes readers of one partition.
type Waker interface {
	// Advanced says that the high watermark has risen. Raft calls it once for each commit, on the goroutine of the
	// state machine.
	Advanced()
	// Waits reports whether a reader waits for that.
	Waits() bool
}

// Attachment is state that a part above keeps in the log of a partition: its consumers.
type Attachment interface {
	raft.Attachment
	raft.Skipper
	// Advanced says that the high watermark has risen, as Waker.Advanced does.
	Advanced()
	// Opened says that the log can be written.
	Opened()
	// Lead says that this node begins to lead the partition, or stops.
	Lead(leads bool)
}

// Hooks connect the replicas with the parts above them. The node sets all before it opens a partition. None may block.
type Hooks struct {
	Listener  Listener
	Committed func(done []*raft.Pending) // Raft calls it once for each commit, on the goroutine of the state machine
	Attach    func(*Partition) Attachment
	OnChange  func()        // partitions were opened or closed, or serve a change, or have another leader
	OnLead    func()        // this node begins to lead a partition, or stops
	OnSources func()        // see raft.PartitionConfig.SourcesDue
	OnCutOff  func(is bool) // the node is cut off, or is not any more
}
