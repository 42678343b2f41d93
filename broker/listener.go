package broker

import (
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/raft"
)

// listener is the part that has clients in the node's partitions. It learns of each change that concerns them. The methods do not block,
// unless they say so.
type listener interface {
	// wakers returns what a new partition calls after each commit.
	wakers() []waker
	// committed takes the batches that are done. Raft calls it once for each commit, on the goroutine of the state machine.
	committed(done []*raft.Pending)

	// started says that partitions were opened.
	started(parts []*partition)
	// narrow says that the partitions of a stream are about to serve st. It returns when no client can read a record with a new subject
	// without the right to it.
	narrow(parts []*partition, st *cluster.Stream)
	// updated says that the partitions of a stream serve a change. It returns when subscriptions that match them now follow them.
	updated(parts []*partition)
	// arrived says that clients can read a new replica from now on.
	arrived(p *partition)
	// stopped says that partitions are closing.
	stopped(parts []*partition)
	// stranded says that replicas are cut off: clients that wait there wait in vain.
	stranded()

	// changed says that a stream has appeared or changed.
	changed(st *cluster.Stream)
	// grown says that a stream has more partitions, and that they take publishes. looked is what their replicas have said.
	grown(st *cluster.Stream, looked map[uint64]replicaState)
	// incomplete says that clients cannot read all partitions of a stream on this node.
	incomplete(st *cluster.Stream)
	// purged says that a stream cannot be undeleted.
	purged(stream uint64)
}

// waker wakes readers of one partition.
type waker interface {
	// advanced says that the high watermark has risen. Raft calls it once for each commit, on the goroutine of the state machine.
	advanced()
}

// attachment is state that a part above keeps in the log of a partition: its consumers.
type attachment interface {
	raft.Attachment
	waker
	// opened says that the log can be written.
	opened()
	// lead says that this node begins to lead the partition, or stops.
	lead(leads bool)
}

// hooks connect the replicas with the parts above them. The node sets all before it opens a partition. None may block.
type hooks struct {
	listener listener
	attach   func(*partition) attachment
	onChange func()        // partitions were opened or closed, or serve a change, or have another leader
	onLead   func()        // this node begins to lead a partition, or stops
	onCutOff func(is bool) // the node is cut off, or is not any more
}
