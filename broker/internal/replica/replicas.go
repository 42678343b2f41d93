package replica

import (
	"sync"
	"sync/atomic"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica/latest"
	"github.com/tidewire/tidewire/raft"
)

// Replicas are the partitions of which this node has a replica.
type Replicas struct {
	*env.Env
	disk  *disk.Disk
	peers *peer.Peers
	guard *access.Guard

	Sealed      chan *Partition // partitions that have sealed a segment, for package upkeep
	Tiering     Tiering
	seeding     seeding
	latestCache *latest.Cache
	SweepSoon   chan struct{}  // wakes SweepErasures
	EndSoon     chan struct{}  // wakes EndErasures
	MoveRate    *raft.Throttle // limits the rate at which new replicas are sent data
	Partitions  Set
	Hooks       Hooks
	note        commitNote
	verifying   sync.Mutex    // one replica is verified at a time
	damageFound chan struct{} // wakes RepairDamage

	avoided      atomic.Pointer[avoided] // the node that LeaderOf does not return; see Avoid
	failedStarts sync.Map                // the set of Raft groups whose replica failed to start
}

// New returns the Replicas of a node. It starts nothing.
func New(nodeEnv *env.Env, dk *disk.Disk, ps *peer.Peers, gd *access.Guard) *Replicas {
	rs := &Replicas{Env: nodeEnv, disk: dk, peers: ps, guard: gd}
	rs.Partitions.init()
	rs.MoveRate = raft.NewThrottle(rs.Config().MoveRate)
	rs.latestCache = latest.NewCache(rs.cacheBytes())
	rs.Sealed = make(chan *Partition, sealedQueueSize)
	rs.damageFound = make(chan struct{}, 1)
	rs.SweepSoon = make(chan struct{}, 1)
	rs.EndSoon = make(chan struct{}, 1)

	peer.Handle(rs.peers, peer.AskReplicas, rs.answerReplicas)
	peer.Handle(rs.peers, peer.AskUpdate, rs.answerUpdate)
	peer.Handle(rs.peers, peer.AskReadable, rs.answerReadable)
	peer.Handle(rs.peers, peer.AskVerified, rs.answerVerified)
	peer.Handle(rs.peers, peer.AskErased, rs.answerErased)
	peer.Handle(rs.peers, peer.AskDeletions, rs.answerDeletions)
	peer.Handle(rs.peers, peer.AskValues, rs.answerValues)
	peer.Handle(rs.peers, peer.AskSees, rs.answerSees)
	peer.Handle(rs.peers, peer.AskChunks, rs.answerChunks)
	peer.Handle(rs.peers, peer.AskCandidate, rs.answerCandidate)

	return rs
}

func (rs *Replicas) cacheBytes() int64 { return min(latestMemory, rs.Config().MemoryLimit/16) }

// ResizeCache gives the cache of the newest values its share of the present MemoryLimit.
func (rs *Replicas) ResizeCache() { rs.latestCache.SetLimit(rs.cacheBytes()) }
