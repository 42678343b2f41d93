package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/replica/latest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

const (
	// repairInterval is how often the node checks whether a repair is due for another attempt.
	repairInterval = 5 * time.Second
	// repairWait is how long the node waits after an attempt that did not repair everything. It doubles that up to
	// maxRepairWait.
	repairWait    = repairInterval
	maxRepairWait = time.Minute
	// RepairRate is how fast a repair, or a check of a segment, reads and writes, in bytes per second. Publishers and
	// readers come first.
	RepairRate = 32 << 20
)

// RepairDamage fetches damaged entries again from other replicas, until the node stops.
//
// The catalog is left out. Its Raft group repairs the entries that it needs.
func (rs *Replicas) RepairDamage() {
	rs.LowerPriority()
	tick := time.NewTicker(repairInterval)
	defer tick.Stop()
	for {
		select {
		case <-rs.damageFound:
		case <-tick.C:
		case <-rs.Ctx.Done():
			return
		}
		for _, p := range rs.Partitions.All() {
			if p.hasCopies() && !p.Gone.Load() && !rs.disk.Space.Full.Load() {
				rs.repair(p, time.Now())
			}
		}
	}
}

// hasCopies reports whether another replica, perhaps a learner, may have a good copy of corrupt records.
func (p *Partition) hasCopies() bool { return !p.Raft.Group().Alone() }

// holders returns the servers that may have a copy of the partition; it implements raft.GroupConfig.Holders. It asks
// the catalog, which knows of learners that a corrupt log hides, and of disks that are gone.
func (p *Partition) holders(ctx context.Context, _ []raft.Member) ([]raft.ServerID, error) {
	if err := p.replicas.Catalog.Confirm(ctx); err != nil {
		return nil, err
	}
	state := p.replicas.Catalog.State()
	at := p.PlaceIn(state)
	if at == nil || !p.replicas.Holds(at) {
		return nil, raft.ErrClosed
	}
	return serversWithData(state, at), nil
}

// serversWithData returns the servers that may have a replica of a partition. at may be nil.
func serversWithData(state *catalog.State, at *catalog.Partition) (servers []raft.ServerID) {
	if at == nil {
		return nil
	}
	for _, id := range at.Nodes {
		if n := state.Nodes[id]; n != nil && n.Run != "" { // a node that has never started has nothing
			servers = append(servers, n.Server())
		}
	}
	return servers
}

// errDiskFull ends a repair, which needs room for a copy of a segment.
var errDiskFull = errors.New("the disk is almost full")

// repair tries to repair all known damage of a partition, if the next attempt is due by the given time. It reports
// whether it has repaired anything.
func (rs *Replicas) repair(p *Partition, due time.Time) (progress bool) {
	p.Damage.attempt.Lock()
	defer p.Damage.attempt.Unlock()
	entries := p.Damage.due(due)
	if len(entries) == 0 {
		return false
	}
	log := rs.Log.With(zap.String("stream", p.Stream().Name), zap.Uint32("partition", p.Number))
	pause := rs.Pace(RepairRate)
	// state sums up the attempt. RepairWaits overrides RepairLost: the damage counts as lost only if no range may still
	// be repaired.
	state := repairPending
	for _, c := range entries {
		if !p.Damage.has(c) { // it was repaired together with other damage in its segment
			continue
		}
		done, err := p.repair(rs.Ctx, c, func(bytes int64) error {
			if rs.disk.Space.Full.Load() {
				return errDiskFull
			}
			return pause(bytes)
		})
		switch {
		case errors.Is(err, context.Canceled), errors.Is(err, raft.ErrClosed), errors.Is(err, storage.ErrClosed):
			return false // the partition is closed
		case errors.Is(err, latest.ErrNoHints):
			// The keys of the corrupt records are unknown, and a later attempt would not know them either.
			p.Damage.giveUp(c)
			continue
		case errors.Is(err, storage.ErrNotFound): // the segment was replaced at this moment
			state = RepairWaits
			continue
		case err != nil:
			log.Warn("corrupt entries could not be fetched from another node; this node will try again", zap.Error(err))
			state = RepairWaits
			continue
		}
		if len(done.Filled) > 0 || len(done.Left) == 0 { // a repair that has filled nothing leaves the damage as it is
			p.Damage.repaired(&done)
		}
		for _, r := range done.Filled {
			progress = true
			rs.Metrics.Repaired()
			log.Info("a corrupt range was fetched again from another node, and is good now",
				zap.String("entries", fmt.Sprintf("[%d, %d)", r.FirstIndex, r.EndIndex)),
				zap.String("offsets", fmt.Sprintf("[%d, %d)", r.Start, r.End)))
		}
		switch {
		case len(done.Left) == 0: // the segment has no damage left
		case !done.Lost:
			// A replica that has not answered may still have a good copy.
			state = RepairWaits
		case state == repairPending:
			state = RepairLost
		}
	}
	if p.Raft.Group().Repairing() { // it may end at any moment
		defer p.Damage.retrySoon()
	}
	if p.Damage.noteAttempt(time.Now(), state) && state == RepairLost {
		log.Error("no other node has a good copy of corrupt records: they are lost",
			zap.Stringers("offsets", p.Damage.RangesFrom(p.Raft.LocalStart())))
	}
	return progress
}

// repair fetches damaged entries from other replicas; see raft.Group.Repair.
//
// If their segment is settled, compaction or an erasure may have rewritten it, so that no replica has the original
// entries. Then repair fetches the records that remain; see latest.Keeper.Repair and raft.Partition.RepairRecords.
func (p *Partition) repair(
	ctx context.Context, c *storage.CorruptError, pause func(int64) error,
) (done raft.Repaired, err error) {
	defer p.Erasures.beginRepair()()
	// Try the original entries first if the segment is not settled, or if the damage holds no records.
	segment, settled := p.settledAt(c.Start)
	if !settled || c.Start == c.End {
		done, err = p.repairEntries(ctx, c, pause)
		if err != nil || !done.Settled || len(done.Filled) > 0 {
			return done, err
		}
		// Other replicas have settled these entries, and have only their records. So settle them here too.
		const waitForFollowers = false
		if _, err := p.Raft.SettleBelow(c.End+1, waitForFollowers); err != nil {
			return done, err
		}
		segment, settled = p.settledAt(c.Start)
		if !settled || c.Start == c.End {
			return done, nil
		}
	}
	return p.repairRecords(ctx, c, segment, pause)
}

// settledAt returns the settled segment that contains an offset.
func (p *Partition) settledAt(o storage.Offset) (storage.SettledSegment, bool) {
	all := p.Raft.Log().Settled()
	if i := slices.IndexFunc(all, func(s storage.SettledSegment) bool { return o >= s.Base && o < s.End }); i >= 0 {
		return all[i], true
	}
	return storage.SettledSegment{}, false
}

// repairEntries fetches the original entries. In a compacted stream, it also refreshes the directory of keys.
func (p *Partition) repairEntries(
	ctx context.Context, c *storage.CorruptError, pause func(int64) error,
) (done raft.Repaired, err error) {
	repair := func() bool {
		done, err = p.Raft.Group().Repair(ctx, c, pause)
		return err == nil && (len(done.Filled) > 0 || len(done.Left) == 0)
	}
	if p.Latest() != nil {
		p.Latest().Refresh(repair)
	} else {
		repair()
	}
	return done, err
}

// repairRecords repairs a settled segment. Records that no replica has stay corrupt.
func (p *Partition) repairRecords(
	ctx context.Context, c *storage.CorruptError, s storage.SettledSegment, pause func(int64) error,
) (done raft.Repaired, err error) {
	if p.Latest() != nil && !s.Compacted { // whole entries need no hints
		if done, err := p.repairEntries(ctx, c, pause); err != nil || len(done.Filled) > 0 || len(done.Left) == 0 {
			return done, err
		}
	}
	// The hints of a compacted segment say which records it had, so exactly these can be fetched.
	err = latest.ErrNoHints
	if p.Latest() != nil && s.Compacted {
		_, _, err = p.Latest().Repair(c.Start, p.Erasures.removalLimit())
	}
	fill := func() error { return p.Raft.RepairRecords(ctx, s, pause) }
	start := max(c.Start, p.Raft.LocalStart())
	noReplicaCanRead := func() bool {
		return p.goodCopyFrom(uint64(start), uint64(c.End)) == uint64(c.End) && p.ReadableFrom(start, c.End) == c.End
	}
	switch {
	case err == nil: // repaired from the hints
	case start < c.End && noReplicaCanRead():
		return raft.Repaired{Left: []*storage.CorruptError{c}, Lost: true}, nil
	case p.Latest() == nil: // not compacted: take all records that another replica has
		err = fill()
	case errors.Is(err, latest.ErrNoHints):
		// Without hints, take all records that another replica has for the segment.
		err = p.Latest().Refill(s, fill)
	}
	if err != nil {
		return done, err
	}
	done.Base, done.End = s.Base, s.End
	done.Filled = []storage.Range{{FirstIndex: c.FirstIndex, EndIndex: c.EndIndex, Start: c.Start, End: c.End}}
	// The rewritten segment has a new ID. Check it for damage that the repair has not covered.
	if s, ok := p.settledAt(c.Start); ok {
		done.Left, err = p.Raft.Log().Check(s.ID, pause)
	}
	return done, err
}
