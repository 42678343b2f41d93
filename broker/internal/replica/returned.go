package replica

import (
	"context"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/internal/pacing/atleader"
	"github.com/tidewire/tidewire/raft"
)

// returned reports whether this replica is back after a restart or a network partition, and still has to ask the leader
// for the deletions that it has missed. Until then, it could serve records that were erased meanwhile. The result is
// false while the replica is cut off: then it serves the records that it has.
func (p *Partition) returned() bool {
	return p.Erasures.away.Load() > 0 && !p.CutOff() && p.Raft.Group().Leader() != p.replicas.Self
}

// hasMissedChanges reports whether a reader has to wait in awaitMissedChanges.
func (p *Partition) hasMissedChanges() bool { return p.returned() || p.replicas.guard.Behind() }

// awaitMissedChanges makes a reader wait until the node knows of the changes that could hide records from it: newer ACLs, and
// the leader's deletions if this replica has returned. It reports whether it has waited for deletions. Like
// AwaitFollowers, it stops waiting for deletions after peer.StatusTime.
func (p *Partition) awaitMissedChanges() (deletions bool, err error) {
	if err := p.replicas.guard.CatchUp(); err != nil || !p.returned() {
		return false, err
	}
	done := p.askMissedDeletions()
	// Ask for all partitions at once, so that a reader does not wait for each in turn.
	for _, placed := range p.Stream().Partitions {
		if other := p.replicas.Partitions.Group(placed.Group); other != nil && other.returned() {
			other.askMissedDeletions()
		}
	}
	<-done
	return true, p.replicas.guard.CatchUp()
}

// askMissedDeletions asks the leader in the background, unless that is running. The channel closes with the answer, or
// after peer.StatusTime: a new log start may have to wait for the object store.
func (p *Partition) askMissedDeletions() <-chan struct{} {
	e := &p.Erasures
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.missed != nil {
		return e.missed
	}
	ctx, cancel := context.WithTimeout(p.replicas.Ctx, peer.StatusTime)
	away := e.away.Load()
	e.missed = ctx.Done()
	p.replicas.Requests.Go(func() {
		defer cancel()
		err := atleader.Retry(ctx, func() (again bool, err error) {
			err = raft.ErrNotLeader
			if p.follows() {
				err = p.askDeletions(ctx)
			}
			return atleader.Unanswered(err) && p.returned(), err
		})
		if !atleader.NotTaken(err) { // a leader that is too slow or too old must not delay every read
			e.away.CompareAndSwap(away, 0)
		}
		e.mu.Lock()
		defer e.mu.Unlock()
		e.missed = nil
	})
	return e.missed
}
