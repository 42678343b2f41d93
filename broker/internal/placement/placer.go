package placement

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/raft"
)

// Placer does this node's part in moving replicas and leaders.
type Placer struct {
	*env.Env
	disk     *disk.Disk
	guard    *access.Guard
	peers    *peer.Peers
	replicas *replica.Replicas

	// behind counts the replicas that have not caught up since the start. It is -1 while unknown; see AwaitReplicas.
	behind  atomic.Int64
	bridges atomic.Pointer[bridges] // see KeepBridged; nil before its first check
	// othersReach says which nodes the other nodes reach. It is never nil, and empty while this node is fit to lead.
	othersReach    atomic.Pointer[reachability]
	membersChanged chan struct{} // wakes KeepMembers
	planChanged    chan struct{} // wakes KeepPlan
	memberSlots    chan struct{} // a semaphore for partitions whose members are being changed
	leaderSlots    chan struct{} // a semaphore for leaderships that are being claimed or given up
	catalogLead    replica.Leadership
	fullDisks      catalog.FullDisks

	observed atomic.Pointer[observed]     // never nil
	decision atomic.Pointer[api.Decision] // of the autopilot; see Decision
	removing atomic.Int32                 // streams whose replicas are being removed here
	removed  atomic.Pointer[time.Time]    // when the last such removal ended
}

// New returns the Placer of a node. It starts nothing.
func New(nodeEnv *env.Env, dk *disk.Disk, gd *access.Guard, ps *peer.Peers, rs *replica.Replicas) *Placer {
	pl := &Placer{Env: nodeEnv, disk: dk, guard: gd, peers: ps, replicas: rs}
	pl.behind.Store(-1)
	pl.othersReach.Store(new(reachability))
	pl.observed.Store(new(observed))
	pl.removed.Store(new(time.Time))
	pl.membersChanged = make(chan struct{}, 1)
	pl.planChanged = make(chan struct{}, 1)
	pl.memberSlots = make(chan struct{}, membersParallel)
	pl.leaderSlots = make(chan struct{}, claimParallel)

	peer.Handle(pl.peers, peer.AskTransfer, func(ctx context.Context, r transferRequest) (peer.Nothing, error) {
		g := pl.replicas.Group(r.Group)
		if g == nil || !g.IsLeader() {
			return peer.Nothing{}, &raft.NotLeaderError{Group: r.Group}
		}
		return peer.Nothing{}, pl.TransferGroup(ctx, g, r.To)
	})
	return pl
}
