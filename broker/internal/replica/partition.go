package replica

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/tidewire/tidewire/broker/internal/base/telemetry"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/broker/internal/replica/latest"
	"github.com/tidewire/tidewire/broker/internal/replica/tier"
	"github.com/tidewire/tidewire/broker/internal/replica/traffic"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// Partition is this node's replica of one partition of a stream.
type Partition struct {
	replicas *Replicas
	Number   uint32
	Group    uint64 // the ID of its Raft group
	Raft     *raft.Partition
	meta     atomic.Pointer[catalog.Stream] // the stream's definition; see Stream
	// opened is the catalog's entry when the replica was opened; a recovery opens it again.
	opened catalog.Partition
	// Upcoming is the newest definition that is announced to subscriptions. It can be ahead of meta during an update
	// (update.go). It is nil if the stream never changed.
	Upcoming     atomic.Pointer[catalog.Stream]
	Wakers       []Waker           // from Listener.Wakers
	noted        disk.Commit       // the commit position that was last written to the disk; see commitNote
	verified     verification      // see verify.go
	Gone         atomic.Bool       // this node has stopped serving the partition
	Moved        atomic.Bool       // it is gone because its replicas are on other nodes
	Count        *telemetry.Stream // the metrics of its stream
	Damage       Damage            // its corrupt ranges
	Written      atomic.Int64      // bytes appended to the log since the partition was opened
	Traffic      traffic.Meter
	dueWatermark atomic.Uint64 // a follower below this offset is behind; see behind.go

	// Producers hold Appending for reading, from their last check of the stream until Raft has their batch. They hold
	// it for writing to keep several batches together.
	Appending      sync.RWMutex
	Fence          atomic.Uint64 // the stream revision that an earlier leader has stored; see Fenced
	Commits        Commits       // the times of the last commits
	CommitWatchers CommitWatchers
	Attached       Attachment // its consumers
	Erasures       Erasures
	Tier           *tier.Partition // its records in the object store
	Times          Timestamps      // the index of its records' timestamps

	latest      atomic.Pointer[latest.Keeper]
	lostKeys    atomic.Pointer[ReadError] // what CheckKey last found lost
	readingKeys atomic.Bool               // a goroutine runs latest.Advance for conditions on keys

	Lead     Leadership
	Changing atomic.Bool   // a goroutine changes the members of the group
	yielding atomic.Bool   // a goroutine hands over the leadership, because of damage
	Joining  atomic.Bool   // the replica is new: clients read from others until it has arrived
	copyRate atomic.Uint64 // bytes a second that a new replica gets
	arrival  arrival       // only KeepMembers uses it
}

// Stream returns the definition of the stream that the partition currently serves.
func (p *Partition) Stream() *catalog.Stream { return p.meta.Load() }

// Latest returns the directory of keys, or nil if the stream is not compacted. Once it has returned a Keeper, it always
// returns that one.
func (p *Partition) Latest() *latest.Keeper { return p.latest.Load() }

// String names the partition in messages.
func (p *Partition) String() string {
	return fmt.Sprintf("stream %q partition %d", p.Stream().Name, p.Number)
}

// TaskFailed reports the failure of a background task for this partition; see env.Env.TaskFailed.
func (p *Partition) TaskFailed(task string, err error) {
	p.replicas.TaskFailed(task, p.Stream(), fmt.Errorf("partition %d: %w", p.Number, err))
}

// Placeholder returns a stand-in that a producer keeps for a partition that is gone. It is enough to refuse batches,
// and does not keep the log in memory.
func (p *Partition) Placeholder() *Partition {
	r := &Partition{Number: p.Number, Group: p.Group}
	r.meta.Store(p.Stream())
	r.Gone.Store(true)
	r.Moved.Store(p.Moved.Load())
	return r
}

// Advanced tells all readers that the high watermark has risen. Raft calls it once for each commit, on the goroutine of
// the state machine.
func (p *Partition) Advanced() {
	if p.Commits.started.Load() {
		p.Commits.note(p.replicas.Config().Clock(), p.High())
	}
	p.Attached.Advanced()
	p.CommitWatchers.wake()
	for _, w := range p.Wakers {
		w.Advanced()
	}
}

// ReadersWait reports whether a reader waits here for the next commit. Consumers do not count, because the leader
// serves them.
func (p *Partition) ReadersWait() bool {
	return p.CommitWatchers.Count.Load() > 0 || slices.ContainsFunc(p.Wakers, Waker.Waits)
}

// alone reports whether this server is the only member of the partition's group. Then it leads at once.
func (p *Partition) alone(me raft.ServerID) bool {
	members := p.Raft.Group().Members()
	return len(members) == 1 && members[0].Server == me
}

// Leads reports whether this replica leads, as far as it knows, and is not Fenced.
func (p *Partition) Leads() bool { return p.Raft.IsLeader() && !p.Fenced() }

// Fenced reports whether this replica must not act as the leader yet, because an earlier leader applied a change of the
// stream that this node's catalog lacks. That change may have made the stream read-only.
func (p *Partition) Fenced() bool { return p.Fence.Load() > p.Stream().Revision }

// Leader returns the server that leads, as far as this replica knows; "" if it knows none.
func (p *Partition) Leader() raft.ServerID {
	leader, _ := p.Raft.Leader()
	return leader
}

// NotLeader returns the error that makes a client look for the leader of the partition again.
func (p *Partition) NotLeader() error { return &raft.NotLeaderError{Group: p.Group} }

// CheckLeads returns a *raft.NotLeaderError unless this replica leads.
func (p *Partition) CheckLeads() error {
	if p.Raft.IsLeader() && p.Fenced() {
		return p.NotLeader()
	} else if p.Raft.IsLeader() {
		return nil
	}
	leader, _ := p.Raft.Leader()
	return &raft.NotLeaderError{Group: p.Group, Leader: leader}
}

// Bytes returns the size of the records on this disk and in the object store.
func (p *Partition) Bytes() int64 { return p.Raft.Log().Bounds().Bytes + p.Tier.State().Bytes() }

// Replicated reports whether other nodes have replicas of the partition too.
func (p *Partition) Replicated() bool { return !p.Raft.Group().OnlyVoter() }

// MayLag reports whether a read that must see every ack has to Confirm first. Only a leader without other voters need
// not. Being the only voter is not enough: after a crash during a move, such a replica serves reads before it leads
// again, and has not applied its last records then.
func (p *Partition) MayLag() bool { return p.Replicated() || !p.Leads() }

// Lags reports whether this replica may lack the position where a reader wants to begin, although the partition has it.
func (p *Partition) Lags(start wire.Start) bool {
	if p.Tiered() && p.startsBeforeLocalLog(start) {
		return true // this replica may not know yet which of its older records are in the object store
	}
	switch start.From {
	case wire.FromNext, wire.FromLast, wire.FromTime: // this replica may lack the record of that time
		return true
	case wire.FromOffset:
		return start.Value > p.High()
	}
	return false
}

func (p *Partition) startsBeforeLocalLog(start wire.Start) bool {
	if start.From == wire.FromFirst {
		return true
	}
	return start.From == wire.FromOffset && start.Value < uint64(p.Raft.LocalStart())
}

// FollowerLag is how many entries the slowest follower lacks of a log that ends at last. Only the leader knows.
func (p *Partition) FollowerLag(last uint64) (lag uint64) {
	if !p.Replicated() {
		return 0
	}
	for _, m := range p.Raft.Group().Members() {
		if held := uint64(m.Matched); held < last {
			lag = max(lag, last-held)
		}
	}
	return lag
}

// LagOf is how many committed entries a follower lacks. Only the leader knows.
func (p *Partition) LagOf(follower raft.ServerID) uint64 {
	applied := p.Raft.Group().Applied()
	for _, m := range p.Raft.Group().Members() {
		if m.Server == follower && m.Matched < applied {
			return uint64(applied - m.Matched)
		}
	}
	return 0
}

// ResolveByStamp does what Resolve does, but trusts the stored timestamps even if they are in the future. Erasures use
// it, so that they do not depend on this node's clock.
func (p *Partition) ResolveByStamp(start wire.Start) (uint64, error) {
	high := p.High()
	first := p.Start()
	switch start.From {
	case wire.FromLast:
		return max(first, high-min(high, p.OffsetsOfNewest(1))), nil
	case wire.FromNext:
		return high, nil
	case wire.FromOffset:
		if start.Value > high {
			return 0, &wire.Error{
				Code:    wire.CodeOffsetRange,
				Value:   high,
				About:   p.About(wire.DetailBeyondEnd),
				Message: fmt.Sprintf("offset %d is above the high watermark %d", start.Value, high),
			}
		}
		return max(first, start.Value), nil
	case wire.FromTime:
		at, err := p.findTime(start.Value)
		return min(at, high), err
	}
	return first, nil
}

// PlaceIn returns where the catalog places the partition, or nil if the stream is deleted.
func (p *Partition) PlaceIn(state *catalog.State) *catalog.Partition {
	st := state.Streams[p.Stream().ID]
	if st == nil || st.Deleted != 0 || int(p.Number) >= len(st.Partitions) {
		return nil
	}
	return &st.Partitions[p.Number]
}

// Serves reports whether the partition takes publishes, here or at a leader that this replica knows.
func (p *Partition) Serves() bool {
	if p.Raft.IsLeader() {
		return true
	}
	leader, _ := p.Raft.Leader()
	return p.Replicated() && leader != ""
}

// CutOff reports whether the replica is cut off. It may then lack any number of records.
func (p *Partition) CutOff() bool { return p.Raft.Group().CutOff() }
