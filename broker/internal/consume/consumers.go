package consume

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/telemetry"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/sources"
)

// Consumers holds the node-wide state of consumer groups and queues. Partition holds the state of one partition.
type Consumers struct {
	*env.Env
	peers    *peer.Peers
	replicas *replica.Replicas

	// Forward publishes a dead letter, or a record that was one; see engine.Engine.Forward.
	Forward func(ctx context.Context, subject string, key, batch, id []byte) error

	// OnConsumerChange is called after an operator has moved or removed a consumer.
	OnConsumerChange func(stream uint64, name string)
	// PauseNATS pauses a NATS consumer. The zero time resumes it.
	PauseNATS func(stream, name string, until time.Time) error
	// Readers returns the members of a Kafka group that this node coordinates, or of all such groups for "".
	Readers func(consumer string) []Reader
	// MayRead reports whether a user may read the filters. An answer of false does not count as a refused request.
	MayRead func(id *auth.Identity, filters []string) bool
	// RulesOf returns the stream rules of a partition.
	RulesOf func(*replica.Partition) *streamrules.Stream

	Definer Definer
	Strays  chan struct{} // signals that a partition may have consumers to import into the catalog

	catalogChanged  chan struct{}                // wakes FollowCatalog
	lastChanges     atomic.Pointer[tableChanges] // the cache of changedNames
	unsettled       sync.Map                     // the partitions with names that are due, which each change of the catalog may help
	changeTimes     changeTimes
	readers         readerLists
	stored          atomic.Int64 // about how many states of the catalog's consumers the replicas have; see room.go
	reserved        atomic.Int64 // how many more the changes under way add
	lastUses        lastUses
	owners          owners                    // of consumer groups
	pumpSlots       chan struct{}             // a semaphore that limits how many queues read at once
	stalledSince    atomic.Pointer[time.Time] // see WatchProgress
	idleKafkaGroups idleGroups
	sourceWatch     sourceWatch
	sourceHolds     sourceHolds
	redriving       sync.Map // the partitions in which a redrive runs

	// The lag metrics, as WatchBacklogs has last counted them.
	Backlogs      atomic.Pointer[[]telemetry.Backlog]
	PartitionLags atomic.Pointer[[]telemetry.PartitionLag]
}

// New returns the Consumers of a node. It starts nothing.
func New(nodeEnv *env.Env, ps *peer.Peers, rs *replica.Replicas) *Consumers {
	cs := &Consumers{Env: nodeEnv, peers: ps, replicas: rs}
	cs.pumpSlots = make(chan struct{}, pumpsAtOnce)
	cs.Strays = make(chan struct{}, 1)
	cs.catalogChanged = make(chan struct{}, 1)
	cs.sourceWatch.due = make(chan struct{}, 1)
	cs.sourceWatch.known = make(map[sources.Key]*watchedSource)
	cs.sourceWatch.releasing = make(map[*replica.Partition]bool)
	peer.Handle(cs.peers, peer.AskEnded, cs.endedHere)
	peer.Handle(cs.peers, peer.AskHoldSources, cs.holdHere)
	peer.Handle(cs.peers, peer.AskConsumers, cs.consumersAndLeads)
	peer.Handle(cs.peers, peer.AskOffsets, cs.offsetsHere)
	peer.Handle(cs.peers, peer.AskRedrive, cs.redriveHere)
	peer.Handle(cs.peers, peer.AskJobs, cs.jobsHere)
	peer.Handle(cs.peers, peer.AskReopen, cs.reopenHere)
	peer.Handle(cs.peers, peer.AskSave, cs.saveHere)
	peer.Handle(cs.peers, peer.AskRestoreConsumer, cs.restoreHere)
	peer.Handle(cs.peers, peer.AskMirrorConsumers, cs.mirrorHere)
	return cs
}
