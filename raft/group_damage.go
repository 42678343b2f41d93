package raft

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	hraft "github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/tidewire/tidewire/storage"
)

// What happens to a damaged entry:
//
//   - In a group of one server, the server skips it (logStore.header). Only the records of that entry are lost.
//   - In a larger group, if the entry is above the newest snapshot, the replica cuts
//     its log there when it starts. The leader sends the missing entries again.
//   - In a larger group, if the entry is below the newest snapshot, the state machine does not
//     need it, and it stays until Repair has fetched it again. Until then, readers of this replica
//     get an error there. If this replica leads and a follower needs the entry, a voter that has
//     the entry takes over (Group.damaged).
//
// A replica that has cut its log lacks entries that it has acknowledged. If it voted according to what is left, a candidate without those
// entries could win. So it stores how far its log once reached (position, in the ballot). Until its log reaches that far again, it votes as
// if it still had the entries, and does not start elections. The same applies if Open cut off a torn tail: that may have been the last
// write, which was acknowledged and damaged later. In that case the replica does not know how far its log reached.
//
// When ConfirmProposals succeeds, the replica has lost nothing, or has everything again. But after a power cut of all
// nodes, several replicas may be in this state, and then no leader can be elected. In that case, the replica
// whose log reaches at least as far as the logs of all other voters may lead, because no other voter has
// more. To compare them, each voter must report where its log ends, which it does when it asks for votes.
//
// A voter that does not report may never come back. If the log only had a torn tail, the replica therefore waits for it no longer than
// tornWait. A torn tail is almost always a write that was never synced. Acknowledged entries can be lost this way only after two replicas
// have failed: the damaged one and the one that does not come back.

// position is where a log ends. Positions are ordered as Raft compares logs (§5.4.1).
type position struct {
	term  storage.Term
	index storage.Index
}

func (p position) below(q position) bool {
	return cmp.Or(cmp.Compare(p.term, q.term), cmp.Compare(p.index, q.index)) < 0
}

func endOf(log *storage.Log) position {
	b := log.Bounds()
	return position{b.LastTerm, b.Last}
}

// unknownEnd is a position above every end that the log can have had in terms up to this one.
func unknownEnd(term uint64) position { return position{storage.Term(term), math.MaxUint64} }

// tornWait limits how long a replica with a torn log waits for voters that do not report where their logs end. The time counts from its
// start, in units of HeartbeatTimeout.
const tornWait = 20

// prepare finds out whether this server is the only one of the group, and applies the committed entries to the state machine. If it finds
// damage that must not be skipped, it cuts the log before it. It returns the same state as replay.
func (g *Group) prepare() (*snapshotBlob, error) {
	single, err := g.isSingle()
	if err != nil {
		return nil, err
	}
	g.single.Store(single)
	if err := g.cfg.Stable.clearIfRestored(endOf(g.cfg.Log)); err != nil {
		return nil, err
	}
	for {
		boot, err := g.replay()
		damage, ok := errors.AsType[*storage.CorruptError](err)
		if !ok {
			return boot, err
		}
		if err := g.cutBefore(damage); err != nil {
			return nil, err
		}
	}
}

// cutBefore removes the damaged entries and all later ones.
func (g *Group) cutBefore(damage *storage.CorruptError) error {
	end := endOf(g.cfg.Log)
	g.logger.Error("the log is damaged: the replica cuts it there, and the leader sends the rest again",
		zap.Uint64("from", uint64(damage.FirstIndex)), zap.Uint64("to", uint64(end.index)), zap.Error(damage))
	if err := g.cfg.Stable.recordMissing(end); err != nil {
		return err
	}
	from := damage.FirstIndex
	if infos := g.cfg.Log.Snapshots(); len(infos) > 0 {
		from = max(from, infos[len(infos)-1].Index+1) // damage below the snapshot stays
	}
	if err := g.cfg.Log.Rewind(from); err != nil {
		return fmt.Errorf("raft: cutting the log of group %d before the damage: %w", g.cfg.ID, err)
	}
	if damage.FirstIndex == 1 && g.logs.first != nil {
		return g.logs.storeFirst()
	}
	return nil
}

// noteTornTail stores that Open cut off a torn tail, unless this server is the only one of the group, or is no voter yet.
func (g *Group) noteTornTail() error {
	if !g.cfg.Log.Recovered().CutNonZero || g.inThePast() != nil {
		return nil
	}
	if single, err := g.isSingle(); single || err != nil {
		return err
	}
	return g.cfg.Stable.recordMissing(unknownEnd(g.cfg.Stable.Term()))
}

// clearMissing clears the stored position as soon as this replica has everything that was acknowledged.
func (g *Group) clearMissing(r *run) {
	if g.cfg.Stable.missing() == (position{}) {
		return
	}
	g.goBackground(func() {
		// A read index is not enough: the leader may still commit a later entry by an answer that this replica has forgotten.
		if g.confirm(g.ctx, &ConfirmRequest{}, never, never) != nil {
			return
		}
		g.restartMu.Lock()
		defer g.restartMu.Unlock()
		if g.current() != r { // the next run may have lost more, and checks again
			return
		}
		if err := g.cfg.Stable.clearMissing(); err != nil {
			g.fail(err)
		}
	})
}

// voterEnds records where the logs of other voters ended when they last asked for a vote, in this run of raft.
type voterEnds struct {
	mu sync.Mutex
	of map[ServerID]position
}

func (e *voterEnds) record(by ServerID, end position) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.of == nil {
		e.of = make(map[ServerID]position)
	}
	e.of[by] = end
}

// mayLack reports whether a log with this end may lack entries that this replica has acknowledged and then lost.
func (t *transport) mayLack(end position) bool {
	if t.group.predatesJoin(end) {
		return true
	}
	missing := t.group.cfg.Stable.missing()
	if !end.below(missing) || !endOf(t.group.cfg.Log).below(missing) {
		return false
	}
	waits := missing.index != math.MaxUint64 || time.Since(t.began) < tornWait*t.group.cfg.HeartbeatTimeout
	t.ends.mu.Lock()
	defer t.ends.mu.Unlock()
	others := 0
	for _, m := range t.group.Members() {
		if !m.Voter || m.Server == t.group.cfg.Server {
			continue
		}
		others++
		if reported, ok := t.ends.of[m.Server]; !ok && waits || end.below(reported) {
			return true
		}
	}
	return others == 0
}

// mayVote returns an error if the candidate's log may lack entries that this replica has lost.
func (t *transport) mayVote(candidate []byte, lastTerm, lastIndex uint64) error {
	end := position{storage.Term(lastTerm), storage.Index(lastIndex)}
	t.ends.record(ServerID(candidate), end)
	if t.mayLack(end) {
		return fmt.Errorf("%w: no vote in group %d for a log that may lack entries", ErrRefused, t.group.cfg.ID)
	}
	return nil
}

// damaged is called with the error of a damaged entry that this replica cannot skip. If this replica leads, a follower needs the entry, so
// it transfers leadership to a voter that already has it.
func (g *Group) damaged(err error) {
	damage, ok := errors.AsType[*storage.CorruptError](err)
	if !ok {
		return
	}
	g.cfg.Damaged(damage)
	if !g.reported.CompareAndSwap(0, uint64(damage.FirstIndex)) {
		return
	}
	g.logger.Error("an entry is needed but damaged", zap.Error(err))
	g.goBackground(func() {
		for _, m := range g.Members() {
			if m.Voter && m.Server != g.cfg.Server && m.Matched >= damage.EndIndex && g.answers(m) {
				err := g.Transfer(g.ctx, m.Server)
				if err == nil {
					return
				}
				g.logger.Warn("the leader has a damaged log, and no other voter took over", zap.Error(err))
			}
		}
		select { // until the next attempt
		case <-time.After(g.cfg.HeartbeatTimeout):
			g.reported.Store(0)
		case <-g.ctx.Done():
		}
	})
}

// isSingle reports whether this server is the only one that the log names.
func (g *Group) isSingle() (bool, error) {
	if g.cfg.noPeers() {
		return true, nil
	}
	if g.growing.Swap(false) || g.inThePast() != nil { // growing lasts for one start: after that, the log names the new server
		return false, nil
	}
	log := g.cfg.Log
	next, configuration := storage.Index(1), []byte(nil)
	if infos := log.Snapshots(); len(infos) > 0 {
		blob, err := g.snaps.load(infos[len(infos)-1].Index)
		if err != nil {
			return false, err
		}
		next, configuration = blob.index+1, blob.configuration
	}
	for last := log.Bounds().Last; next <= last; next++ {
		e, err := log.Header(next)
		switch {
		case err == nil && hraft.LogType(e.Type) == hraft.LogConfiguration:
			if e, err = log.Entry(next); err == nil {
				configuration = e.Payload
			}
		case errors.Is(err, storage.ErrCorrupt) && next == 1:
			configuration = g.logs.first
		}
		if err != nil && !errors.Is(err, storage.ErrCorrupt) {
			return false, err
		}
	}
	if configuration == nil {
		return false, nil
	}
	c, err := decodeConfiguration(configuration)
	return len(c.Servers) == 1 && onlyVoter(c, g.cfg.Server), err
}
