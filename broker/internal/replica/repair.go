package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/latest"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

const (
	// repairInterval is how often the node looks for damage that it has to try again to repair.
	repairInterval = 5 * time.Second
	// repairWait is how long the node waits after an attempt that did not repair everything. It doubles that up to mostRepairWait.
	repairWait     = repairInterval
	mostRepairWait = time.Minute
	// RepairRate is how fast a repair, or a check of a segment, reads and writes, in bytes per second. Publishers and readers come first.
	RepairRate = 32 << 20
)

// RepairDamage fetches damaged entries again from other replicas, until the node stops.
//
// The catalog is left out. Its log is short, since only the last entries stay, and a node that starts gets damaged ones again from the leader.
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
			if p.Replicated() && !p.Gone.Load() && !rs.disk.Space.Full.Load() {
				rs.repair(p)
			}
		}
	}
}

// errDiskFull ends a repair, which needs room for a copy of a segment.
var errDiskFull = errors.New("the disk is almost full")

// repair tries to repair everything in a partition that is known to be damaged.
func (rs *Replicas) repair(p *Partition) {
	entries := p.Damage.due(time.Now())
	if len(entries) == 0 {
		return
	}
	log := rs.Log.With(zap.String("stream", p.Stream().Name), zap.Uint32("partition", p.Number))
	pause := rs.Pace(RepairRate)
	state := repairRuns
	for _, c := range entries {
		if !p.Damage.has(c) { // it went with other damage of its segment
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
			return // the partition is closed
		case errors.Is(err, latest.ErrNoHints):
			p.Damage.giveUp(c)
			continue
		case errors.Is(err, storage.ErrNotFound): // the segment was replaced at this moment
			state = RepairWaits
			continue
		case err != nil:
			log.Warn("damaged entries could not be fetched from another node; this node will try again", zap.Error(err))
			state = RepairWaits
			continue
		}
		if len(done.Filled) > 0 || len(done.Left) == 0 { // otherwise the segment is as it was
			p.Damage.repaired(&done)
		}
		for _, r := range done.Filled {
			rs.Metrics.Repaired()
			log.Info("a damaged range was fetched again from another node, and is good now", zap.String("entries", fmt.Sprintf("[%d, %d)", r.FirstIndex, r.EndIndex)),
				zap.String("offsets", fmt.Sprintf("[%d, %d)", r.Start, r.End)))
		}
		switch {
		case len(done.Left) == 0:
		case !done.Lost:
			state = RepairWaits
		case state == repairRuns:
			state = RepairLost
		}
	}
	if p.Damage.tried(time.Now(), state) && state == RepairLost {
		log.Error("no other node has a good copy of damaged records: they are lost", zap.Stringers("offsets", p.Damage.Kept(p.Raft.LocalStart())))
	}
}

// repair fetches damaged entries again; see raft.Group.Repair. If their segment is settled, because the stream keeps only the newest records
// of each key or some were erased, no replica may have the entries. Then it fetches what is left of their records; see latest.Keeper.Repair and
// raft.Partition.RepairRecords.
func (p *Partition) repair(ctx context.Context, c *storage.CorruptError, pause func(int64) error) (done raft.Repaired, err error) {
	defer p.Erasures.repair()()
	all := p.Raft.Log().Settled()
	in := slices.IndexFunc(all, func(s storage.SettledSegment) bool { return c.Start >= s.Base && c.Start < s.End })
	if p.Latest == nil && (in < 0 || c.Start == c.End) {
		return p.Raft.Group().Repair(ctx, c, pause)
	}
	if p.Latest == nil {
		done.Base, done.End, err = all[in].Base, all[in].End, p.Raft.RepairRecords(ctx, all[in], pause)
	} else {
		done.Base, done.End, err = p.Latest.Repair(c.Start, p.Erasures.below())
	}
	switch {
	case err == nil:
		done.Filled = []storage.Range{{FirstIndex: c.FirstIndex, EndIndex: c.EndIndex, Start: c.Start, End: c.End}}
	case p.Latest == nil:
	case errors.Is(err, storage.ErrNotFound):
		p.Latest.Refresh(func() bool {
			done, err = p.Raft.Group().Repair(ctx, c, pause)
			return len(done.Filled) > 0
		})
		if err == nil && done.Lost && in >= 0 { // the other nodes may have records, but no entries any more
			err = latest.ErrNoHints
		}
	}
	return done, err
}
