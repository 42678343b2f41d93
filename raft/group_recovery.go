package raft

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// raft cannot run on a log with corrupt entries above the newest snapshot. Such a replica keeps its good entries,
// answers surveys, and takes no other part until each hole is closed in one of these ways (protocol-aware recovery,
// Alagappan et al., FAST 2018):
//
//  1. Any replica has the same entries. This one fetches them.
//  2. A log that is at least as new has a good copy of all from the hole on. This one truncates its log, and is in doubt.
//  3. A replica has applied the entries. This one takes its snapshot, and the hole stays for Repair.
//  4. All replicas have answered, and the entries were never acknowledged. This one truncates its log.
//  5. All replicas have answered, and none has a good copy. The entries are lost: they keep their offsets, and are skipped.

// Repairing reports whether raft is stopped until this replica has got entries from the others.
func (g *Group) Repairing() bool { return g.offline.Load() }

// repairOffline stops a run, calls change, closes all holes and starts raft again. It does not wait for that.
func (g *Group) repairOffline(r *run, change func(*survey) error) {
	g.goBackground(func() {
		g.restartMu.Lock()
		// Another restart has already replaced this run, or the group has ended.
		if g.current() != r || g.Failed() != nil {
			g.restartMu.Unlock()
			return
		}
		g.offline.Store(true)
		g.halt(r)
		g.restartMu.Unlock()
		g.changeOffline(change)
		g.closeHoles()
	})
}

// changeOffline changes the log while raft is stopped.
func (g *Group) changeOffline(change func(*survey) error) {
	g.repairing.Lock()
	defer g.repairing.Unlock()
	err := change(g.newSurvey(g.ctx))
	switch {
	case errors.Is(err, storage.ErrFailed):
		g.fail(err)
	case err != nil && g.ctx.Err() == nil:
		g.logger.Warn("the replica could not repair its log, and will try again", zap.Error(err))
	}
}

// closeHoles starts raft when the log has no hole above its snapshot.
func (g *Group) closeHoles() {
	var damage *storage.CorruptError // kept between attempts, because finding it reads the log
	g.retry(g.ctx, func() (done bool) {
		closed := true // the last attempt has closed a hole, so the next one follows without a pause
		for closed && !done {
			closed = false
			g.changeOffline(func(s *survey) (err error) {
				// Look for the first hole again only if the known one is closed or has changed.
				if damage == nil || g.holeShrank(damage) {
					damage, err = g.firstHole()
					done = damage == nil && err == nil
					if damage == nil {
						return err
					}
					g.cfg.Damaged(damage)
				}
				closed, err = s.closeHole(damage)
				if closed || err != nil {
					damage = nil
				}
				closed = closed && err == nil
				// If every server has answered and the hole is still open, waiting for servers will not help.
				g.doubts.undecided.Store(!closed && len(s.failed) == 0)
				return err
			})
		}
		return done
	})
	g.restartMu.Lock()
	defer g.restartMu.Unlock()
	if g.ctx.Err() != nil {
		return
	}
	if err := g.start(); err != nil {
		g.fail(fmt.Errorf("raft: starting group %d after a repair: %w", g.cfg.ID, err))
	}
}

// holeShrank reports whether Repair has fetched entries of a hole since the hole was found.
func (g *Group) holeShrank(damage *storage.CorruptError) bool {
	left, ok := g.stillCorrupt(damage)
	return ok && len(subtractRanges(damage, left)) > 0
}

// retry calls attempt, with growing pauses, until it returns true or ctx ends. It logs the servers that the replica
// waits for.
func (g *Group) retry(ctx context.Context, attempt func() bool) {
	var logged []ServerID
	began := time.Now()
	pauses := backoff.Pauses{First: 20 * time.Millisecond, Limit: time.Second}
	for !attempt() && pauses.Sleep(ctx) {
		_, unheard := g.Doubt()
		isNews := len(unheard) > 0 && !slices.Equal(unheard, logged)
		if isNews && time.Since(began) > surveyTime && g.Leader() == "" {
			logged = unheard
			g.logger.Warn("the log is corrupt or its last write is torn, "+
				"so this replica waits for nodes that may have a good copy: "+
				"start them, or replace them if their disks are lost", zap.Any("nodes", unheard))
		}
	}
}

// firstHole returns the first corrupt entries above the newest snapshot that are not known to be lost, or nil.
func (g *Group) firstHole() (*storage.CorruptError, error) {
	for from := newestSnapshot(g.cfg.Log) + 1; ; {
		err := g.cfg.Log.Scan(from, g.cfg.Log.Bounds().Last, func(storage.Entry) error { return nil })
		damage, ok := errors.AsType[*storage.CorruptError](err)
		if !ok {
			return nil, err
		}
		// Skip a hole whose entries are all known to be lost, and scan on after it.
		for from = max(from, damage.FirstIndex); from < damage.EndIndex; from++ {
			if !g.logs.lost.has(from) {
				return damage, nil
			}
		}
	}
}

// closeHole tries the five ways that are listed at the top of this file, and reports whether one has changed something.
func (s *survey) closeHole(damage *storage.CorruptError) (changed bool, err error) {
	g := s.group
	f := &fetcher{survey: s, limit: rpc.UnknownIndex}
	log := g.logger.With(zap.String("entries", fmt.Sprintf("[%d, %d)", damage.FirstIndex, damage.EndIndex)),
		zap.String("offsets", fmt.Sprintf("[%d, %d)", damage.Start, damage.End)))
	// Way 1: fetch the entries.
	if g.cfg.Full() { // there is no room to rewrite the segment, so only check whether a good copy exists
		if f.fill(damage, func(storage.Entry) error { return errEnough }) != nil {
			f.copyMayExist = true
		}
	} else {
		done, err := f.repair(damage, nil)
		switch {
		case errors.Is(err, storage.ErrSequence):
			f.copyMayExist = true // the header of a corrupt last entry was wrong
		case err != nil:
			return false, err
		case len(done.Filled) > 0:
			log.Info("corrupt entries were fetched from another node, and are good now")
			return true, nil
		}
	}
	if blob := s.snapshotWithin(damage); blob != nil { // way 3, for a log without readers
		log.Info("the replica takes the state after corrupt entries from another node")
		return true, g.saveSnapshot(blob)
	}
	from := max(damage.FirstIndex, newestSnapshot(g.cfg.Log)+1)
	// Way 2: truncate the log, because another one can replace its end.
	for _, id := range s.answered() {
		if s.supersedes(id, from, damage.Start) {
			log.Info("the replica truncates its log before corrupt entries, because another node has a good log",
				zap.String("server", string(id)))
			return true, g.truncate(from)
		}
	}
	// Way 3: take the snapshot of a replica that has applied the entries.
	for _, id := range s.answered() {
		if s.answers[id].Applied+1 >= damage.EndIndex {
			f.copyMayExist = true // its state is better than one without the entries
			if taken, err := s.takeSnapshot(id, damage); taken || err != nil {
				return taken, err
			}
		}
	}
	// Ways 4 and 5 give the entries up, so they need certainty that no good copy exists.
	askEveryone := func(ServerID, *rpc.SurveyResponse) bool { return false }
	switch {
	case f.copyMayExist:
		// A good copy or a snapshot may become available, so the next attempt asks again.
		return false, nil
	case f.confirmedLost: // another replica has already declared the entries lost
	case !s.askAll(rpc.SurveyRequest{From: from, To: from + 1}, askEveryone):
		// A replica that has not answered may have the only good copy.
		return false, nil
	case s.neverAcknowledged(from):
		// Way 4. No client has an ack for these entries, so they can be removed.
		log.Info("the replica truncates its log before corrupt entries that were never acknowledged")
		return true, g.truncate(from)
	}
	// Way 5.
	log.Error("no replica has a good copy of corrupt entries: they are skipped, and keep their offsets")
	g.logs.lost.add(damage.FirstIndex, damage.EndIndex)
	return true, nil
}

// snapshotWithin returns another replica's snapshot that covers a hole and ends within this log, or nil. It does so
// only for a log without readers (GroupConfig.Compact). Such a log needs only the snapshot to close the hole, and keeps
// its good entries after it.
func (s *survey) snapshotWithin(damage *storage.CorruptError) *snapshotBlob {
	for _, id := range s.answered() {
		if s.group.cfg.Compact && s.answers[id].Applied+1 >= damage.EndIndex {
			// A survey of its own leaves the answers of this one as they are.
			_, blob, _ := s.group.newSurvey(s.ctx).askSnapshot(id, damage.EndIndex-1)
			if blob != nil && s.group.holdsEntry(blob.index, blob.term) {
				return blob
			}
		}
	}
	return nil
}

// supersedes reports whether a server's log can replace the end of this log: it is at least as new, and has a good copy
// of everything from entry from, which begins at offset, to the end of this log.
func (s *survey) supersedes(server ServerID, from storage.Index, offset storage.Offset) bool {
	end := endOf(s.group.cfg.Log)
	for from <= end.Index {
		a := s.ask(server, rpc.SurveyRequest{From: from, To: end.Index + 1})
		switch {
		case a == nil || a.End.Below(end):
			// The server does not answer, or its log is older than this one.
			return false
		case from > a.End.Index:
			// The server's log is newer but shorter. The remaining entries here conflict with it, and need no copy.
			return true
		case from >= a.First && lacksFirst(a):
			// The server's copy of this entry is corrupt or lost too.
			return false
		case from < a.First && !hasVote(a.Members, server) && !a.Leads: // a learner never sends its snapshot
			return false
		case from < a.First:
			// The server has replaced these entries by a snapshot. Check that it can still read their records.
			to := min(a.Settled, s.group.cfg.Log.Bounds().End)
			if _, err := s.group.recordsOf(s.ctx, server, max(offset, a.Start), to, func(storage.Entry) {}); err != nil {
				return false
			}
		}
		from = a.Next
	}
	return true
}

// lacksFirst reports whether an answer has no good copy of the first entry that was asked for.
func lacksFirst(a *rpc.SurveyResponse) bool {
	return len(a.Entries) == 0 || isLost(a.List()[0])
}

// takeSnapshot fetches a snapshot that covers a hole from a server and saves it. If this log may lack entries up to the
// snapshot, it copies these first.
func (s *survey) takeSnapshot(server ServerID, damage *storage.CorruptError) (taken bool, err error) {
	g := s.group
	a, blob, err := s.askSnapshot(server, damage.EndIndex-1)
	if blob == nil {
		return false, err
	}
	h := describeHole(g.cfg.Log, damage)
	agreed := h.sameUpTo(g.committed(), a)
	// Up to agreed, this log is known to match the server's. A snapshot beyond that point is usable only if this log
	// holds the snapshot's last entry, because that proves all earlier entries equal (Log Matching).
	if agreed < blob.index && !g.holdsEntry(blob.index, blob.term) {
		if err := s.copyLog(server, a.End.Term, max(agreed, g.committed())+1, blob.index); err != nil {
			return false, err
		}
		if g.committed() < blob.index && !g.holdsEntry(blob.index, blob.term) {
			return false, nil
		}
	}
	g.logger.Info("the replica takes the state after corrupt entries from another node",
		zap.String("server", string(server)))
	err = g.saveSnapshot(blob)
	return err == nil, err
}

// askSnapshot asks a server for a snapshot that includes entry i. It returns nil if it gets none.
func (s *survey) askSnapshot(server ServerID, i storage.Index) (*rpc.SurveyResponse, *snapshotBlob, error) {
	a := s.ask(server, rpc.SurveyRequest{From: i + 1, To: i + 1, Snapshot: true})
	if a == nil || len(a.Snapshot) == 0 {
		return nil, nil, nil
	}
	blob, err := decodeSnapshot(a.Snapshot)
	if err != nil {
		return nil, nil, err
	}
	return a, blob, nil
}

func (g *Group) saveSnapshot(blob *snapshotBlob) error {
	return g.cfg.Log.SaveSnapshot(storage.Snapshot{
		Index:  blob.index,
		Term:   blob.term,
		Offset: blob.mark.end,
		Data:   blob.encode(),
	})
}

// neverAcknowledged reports whether the corrupt entry i, of which no replica has a good copy, was certainly not
// committed. That is so if no majority can have synced it, or if it is only in last writes that a power cut has torn.
// All replicas must have answered a survey about the entry.
func (s *survey) neverAcknowledged(i storage.Index) bool {
	g := s.group
	if g.committed() >= i || s.anyAnswer(func(a *rpc.SurveyResponse) bool { return a.Committed >= i }) {
		return false
	}
	// The only replica of a partition cuts a torn write off (storage.Config.KeepTorn), so its holes were synced.
	_, partition := g.cfg.Machine.(recordMachine)
	onlyReplica := partition && len(s.servers) == 0
	// synced is true if some replica has the entry outside a torn write. mayHave counts the voters that may once have
	// stored the entry: this server, and those that have lost their disk, are in doubt, or have a corrupt copy.
	synced := !g.lastWriteTorn() || onlyReplica
	voters := 0
	mayHave := 0
	for _, m := range s.newestMembers() {
		a := s.answers[m.Server] // nil for this server, and for one whose disk is lost
		corrupt := a != nil && a.Next > i && lacksFirst(a)
		if corrupt && !a.Torn {
			synced = true
		}
		if m.Voter {
			voters++
			if a == nil || a.Doubt || corrupt {
				mayHave++
			}
		}
	}
	onlyMinority := voters > 0 && mayHave <= voters/2
	return !synced || onlyMinority
}

// truncate removes the entry at from, all later ones, and any corrupt entries directly before it. The replica is then
// in doubt.
func (g *Group) truncate(from storage.Index) error {
	if err := g.cfg.Stable.RecordMissing(endOf(g.cfg.Log)); err != nil {
		return err
	}
	from = readableBefore(g.cfg.Log, from).Index + 1
	if err := g.cfg.Log.Rewind(from); err != nil {
		return fmt.Errorf("raft: truncating the log of group %d: %w", g.cfg.ID, err)
	}
	g.logs.lost.truncate(from)
	return nil
}
