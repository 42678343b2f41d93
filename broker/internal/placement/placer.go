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
	"github.com/tidewire/tidewire/raft"
)

// Placer does this node's part in moving replicas and leaders.
type Placer struct {
	*env.Env
	disk     *disk.Disk
	guard    *access.Guard
	peers    *peer.Peers
	replicas *replica.Replicas

	behind         atomic.Int64            // replicas that have not caught up since the start; -1: not known yet, see AwaitReplicas
	bridges        atomic.Pointer[bridges] // see KeepBridged; nil before its first look
	othersReach    atomic.Pointer[reach]   // never nil; empty while this node is fit to lead
	membersChanged chan struct{}           // wakes KeepMembers
	planChanged    chan struct{}           // wakes KeepPlan
	changes        chan struct{}           // holds one item for each partition whose members are being changed
	leading        chan struct{}           // holds one item for each leadership that is being asked for or given up
	catalogLead    replica.Leadership

	observed atomic.Pointer[observed]     // never nil
	decision atomic.Pointer[api.Decision] // of the autopilot; see Decision
	removing atomic.Int32                 // streams whose replicas are being removed here
	removed  atomic.Pointer[time.Time]    // when that last ended
}

// New returns the Placer of a node. It starts nothing.
func New(nodeEnv *env.Env, dk *disk.Disk, gd *access.Guard, ps *peer.Peers, rs *replica.Replicas) *Placer {
	pl := &Placer{Env: nodeEnv, disk: dk, guard: gd, peers: ps, replicas: rs}
	pl.behind.Store(-1)
	pl.othersReach.Store(new(reach))
	pl.observed.Store(new(observed))
	pl.removed.Store(new(time.Time))
	pl.membersChanged = make(chan struct{}, 1)
	pl.planChanged = make(chan struct{}, 1)
	pl.changes = make(chan struct{}, membersParallel)
	pl.leading = make(chan struct{}, claimParallel)

	peer.Handle(pl.peers, peer.AskTransfer, func(ctx context.Context, r transferRequest) (peer.Nothing, error) {
		g := pl.replicas.Group(r.Group)
		if g == nil || !g.IsLeader() {
			return peer.Nothing{}, &raft.NotLeaderError{Group: r.Group}
		}
		return peer.Nothing{}, pl.TransferGroup(ctx, g, r.To)
	})
	return pl
}
