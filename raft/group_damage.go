package raft

import (
	"errors"
	"time"

	hraft "github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/tidewire/tidewire/storage"
)

// What happens to a corrupt entry:
//
//   - The only server of a group skips it (logStore.header). Only the records of that entry are lost.
//   - Above the newest snapshot, the state machine needs it. raft starts after the repair (group_recovery.go).
//   - Below the newest snapshot, it stays until Repair has fetched it again. Until then, readers of this replica get an
//     error there. If this replica leads and a follower needs the entry, a voter that has it takes over.

// replayAtStart finds out whether this server is the only one of the group, and applies the committed entries to the
// state machine. It returns the state after them, and whether the log has a hole to close before raft can start.
func (g *Group) replayAtStart() (boot *snapshotBlob, hole bool, err error) {
	single := g.cfg.noPeers()
	if !single {
		found, err := g.readMembers()
		if err != nil {
			return nil, false, err
		}
		g.members.Store(&found.newest)
		// prepareToGrow sets this flag for one start. After that, the log names the new server.
		growing := g.growing.Swap(false)
		single = !growing && g.onlyMember(found)
		hole = found.hole
	}
	g.single.Store(single)
	// Clear the doubt if the log reaches far enough again, or if no other server could supply the missing entries.
	if single || !g.mayLackEntries() {
		if err := g.cfg.Stable.ClearMissing(); err != nil {
			return nil, false, err
		}
	}
	boot, damage, err := g.replay()
	if damage != nil && !g.logs.lost.has(damage.EndIndex-1) {
		hole = true
	}
	return boot, hole && !single, err
}

// onlyMember reports whether the log proves that this server is the only one of the group.
func (g *Group) onlyMember(found foundMembers) bool {
	if found.hidden || len(found.newest.Servers) != 1 || !onlyVoter(found.newest, g.cfg.Server) {
		return false
	}
	if !g.mayLackEntries() {
		return true
	}
	// A torn write cannot hide a change of members (see StoreLogs). But a joining replica replays old configurations,
	// and one of them may name it alone.
	return g.lastWriteTorn() && !g.cfg.Joining()
}

// damaged is called with the error of a damaged entry that this replica cannot skip. If this replica leads, a follower
// needs the entry, so it transfers leadership to a voter that already has it.
func (g *Group) damaged(err error) {
	damage, ok := errors.AsType[*storage.CorruptError](err)
	if !ok {
		return
	}
	g.cfg.Damaged(damage)
	// Handle one corrupt entry at a time. raft reads the entry again with each retry, and each read ends up here.
	if !g.reportedDamage.CompareAndSwap(0, uint64(damage.FirstIndex)) {
		return
	}
	g.logger.Error("an entry is needed but corrupt", zap.Error(err))
	g.goBackground(func() {
		// The owner of a partition calls Repair. A log without readers, such as the catalog's, repairs itself here.
		if g.cfg.Compact {
			done, err := g.Repair(g.ctx, damage, nil)
			resolved := len(done.Left) == 0 || g.logs.lost.has(damage.FirstIndex)
			if err == nil && resolved {
				g.reportedDamage.Store(0)
				return
			}
		}
		for _, m := range g.Members() {
			otherVoter := m.Voter && m.Server != g.cfg.Server
			if otherVoter && m.Matched >= damage.EndIndex && g.isResponsive(m) {
				err := g.Transfer(g.ctx, m.Server)
				if err == nil {
					return
				}
				g.logger.Warn("the leader has a corrupt log, and no other voter took over", zap.Error(err))
			}
		}
		select { // wait, and then allow the next attempt
		case <-time.After(g.cfg.HeartbeatTimeout):
			g.reportedDamage.Store(0)
		case <-g.ctx.Done():
		}
	})
}

// snapshotAfterLoss takes a snapshot after a lost entry, so that the next start need not ask all replicas about it.
func (g *Group) snapshotAfterLoss() {
	// Only partitions do this. Any other state machine refuses to continue, and a copy of its log may still help.
	if _, isPartition := g.cfg.Machine.(recordMachine); isPartition && !g.cfg.noPeers() {
		g.snapshotSoon()
	}
}

// foundMembers is the result of readMembers.
type foundMembers struct {
	newest hraft.Configuration // the newest configuration that can be read
	hole   bool                // entries are corrupt, and not known to be lost
	hidden bool                // the corrupt entries may hold a newer configuration
}

// readMembers finds the newest configuration, in the newest snapshot and the entries after it.
func (g *Group) readMembers() (found foundMembers, err error) {
	log := g.cfg.Log
	next := newestSnapshot(g.cfg.Log) + 1
	configuration := []byte(nil)
	if next > 1 {
		blob, err := g.snaps.load(next - 1)
		if err != nil {
			return found, err
		}
		configuration = blob.configuration
	}
	for last := log.Bounds().Last; next <= last; next++ {
		e, err := log.Header(next)
		if err == nil && hraft.LogType(e.Type) == hraft.LogConfiguration {
			e, err = log.Entry(next)
			if err == nil {
				configuration = e.Payload
				found.hidden = false // a readable configuration overrides any that an earlier hole may hide
			}
		}
		switch {
		case err == nil:
		case !errors.Is(err, storage.ErrCorrupt):
			return found, err
		case !g.logs.lost.has(next):
			found.hole = true
			found.hidden = true
		}
		if err != nil && next == 1 {
			// Entry 1 is corrupt. If this server wrote that entry itself, it still knows the configuration.
			configuration = g.logs.first
		}
	}
	if configuration != nil {
		found.newest, err = decodeConfiguration(configuration)
	}
	return found, err
}

// newestSnapshot returns the index of the newest snapshot; 0 if there is none.
func newestSnapshot(log *storage.Log) storage.Index {
	if infos := log.Snapshots(); len(infos) > 0 {
		return infos[len(infos)-1].Index
	}
	return 0
}
