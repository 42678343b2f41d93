package broker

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
	// repairRate is how fast a repair, or a check of a segment, reads and writes, in bytes per second. Publishers and readers come first.
	repairRate = 32 << 20
)

// foundDamage notes damage in the log of a partition, and has it repaired if other nodes have replicas. It does not block.
func (n *Node) foundDamage(p *partition, c *storage.CorruptError) {
	if !p.damage.add(c) {
		return
	}
	signal(n.damaged)
}

// repairDamage fetches damaged entries again from other replicas, until the node stops.
//
// The catalog is left out. Its log is short, since only the last entries stay, and a node that starts gets damaged ones again from the leader.
func (n *Node) repairDamage() {
	lowerPriority()
	tick := time.NewTicker(repairInterval)
	defer tick.Stop()
	for {
		select {
		case <-n.damaged:
		case <-tick.C:
		case <-n.ctx.Done():
			return
		}
		for _, p := range n.partitions.all() {
			if p.replicated() && !p.gone.Load() && !n.space.full.Load() {
				n.repair(p)
			}
		}
	}
}

// errDiskFull ends a repair, which needs room for a copy of a segment.
var errDiskFull = errors.New("the disk is almost full")

// repair tries to repair everything in a partition that is known to be damaged.
func (n *Node) repair(p *partition) {
	entries := p.damage.due(time.Now())
	if len(entries) == 0 {
		return
	}
	log := n.log.With(zap.String("stream", p.stream().Name), zap.Uint32("partition", p.number))
	pause := n.pace(repairRate)
	state := repairRuns
	for _, c := range entries {
		if !p.damage.has(c) { // it went with other damage of its segment
			continue
		}
		done, err := p.repair(n.ctx, c, func(bytes int64) error {
			if n.space.full.Load() {
				return errDiskFull
			}
			return pause(bytes)
		})
		switch {
		case errors.Is(err, context.Canceled), errors.Is(err, raft.ErrClosed), errors.Is(err, storage.ErrClosed):
			return // the partition is closed
		case errors.Is(err, latest.ErrNoHints):
			p.damage.giveUp(c)
			continue
		case errors.Is(err, storage.ErrNotFound): // the segment was replaced at this moment
			state = repairWaits
			continue
		case err != nil:
			log.Warn("damaged entries could not be fetched from another node; this node will try again", zap.Error(err))
			state = repairWaits
			continue
		}
		if len(done.Filled) > 0 || len(done.Left) == 0 { // otherwise the segment is as it was
			p.damage.repaired(&done)
		}
		for _, r := range done.Filled {
			n.metrics.Repaired()
			log.Info("a damaged range was fetched again from another node, and is good now", zap.String("entries", fmt.Sprintf("[%d, %d)", r.FirstIndex, r.EndIndex)),
				zap.String("offsets", fmt.Sprintf("[%d, %d)", r.Start, r.End)))
		}
		switch {
		case len(done.Left) == 0:
		case !done.Lost:
			state = repairWaits
		case state == repairRuns:
			state = repairLost
		}
	}
	if p.damage.tried(time.Now(), state) && state == repairLost {
		log.Error("no other node has a good copy of damaged records: they are lost", zap.Stringers("offsets", p.damage.kept(p.raft.LocalStart())))
	}
}

// repair fetches damaged entries again; see raft.Group.Repair. If their segment is settled, because the stream keeps only the newest records
// of each key or some were erased, no replica may have the entries. Then it fetches what is left of their records; see latest.Keeper.Repair and
// raft.Partition.RepairRecords.
func (p *partition) repair(ctx context.Context, c *storage.CorruptError, pause func(int64) error) (done raft.Repaired, err error) {
	defer p.erasures.repair()()
	all := p.raft.Log().Settled()
	in := slices.IndexFunc(all, func(s storage.SettledSegment) bool { return c.Start >= s.Base && c.Start < s.End })
	if p.latest == nil && (in < 0 || c.Start == c.End) {
		return p.raft.Group().Repair(ctx, c, pause)
	}
	if p.latest == nil {
		done.Base, done.End, err = all[in].Base, all[in].End, p.raft.RepairRecords(ctx, all[in], pause)
	} else {
		done.Base, done.End, err = p.latest.Repair(c.Start, p.erasures.below())
	}
	switch {
	case err == nil:
		done.Filled = []storage.Range{{FirstIndex: c.FirstIndex, EndIndex: c.EndIndex, Start: c.Start, End: c.End}}
	case p.latest == nil:
	case errors.Is(err, storage.ErrNotFound):
		p.latest.Refresh(func() bool {
			done, err = p.raft.Group().Repair(ctx, c, pause)
			return len(done.Filled) > 0
		})
		if err == nil && done.Lost && in >= 0 { // the other nodes may have records, but no entries any more
			err = latest.ErrNoHints
		}
	}
	return done, err
}

// pace returns a function that waits until bytes may be read or written, at a number of bytes per second. It returns an error when the node
// stops.
func (n *Node) pace(rate int64) func(bytes int64) error {
	return func(bytes int64) error {
		n.pause(time.Duration(bytes) * time.Second / time.Duration(rate))
		return n.ctx.Err()
	}
}
