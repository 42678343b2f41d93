package raft

import (
	"errors"
	"testing"
	"testing/synctest"

	hraft "github.com/hashicorp/raft"
)

// withoutTurns returns a partition with large entries, on a node whose turns other partitions have.
func withoutTurns(t *testing.T) (*scriptedRaft, chan struct{}) {
	s := scripted(t, 1)
	s.p.size.bytes = turnBytes
	turns := s.p.cfg.Budget.turns
	for range writeTurns {
		turns <- struct{}{}
	}
	return s, turns
}

func wantTurns(t *testing.T, turns chan struct{}, used int) {
	t.Helper()
	if len(turns) != used {
		t.Fatalf("%d turns are in use, want %d", len(turns), used)
	}
}

func TestAnEntryTakesBatchesUntilItsTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, turns := withoutTurns(t)
		pends := s.publish(0, 2, 4)
		synctest.Wait()
		s.wantSubmitted(0, "before the turn")
		<-turns
		synctest.Wait()
		s.wantSubmitted(1, "in the turn")
		wantTurns(t, turns, writeTurns)
		if e := s.commit(s.take(), 1); e.Records != 6 {
			t.Fatalf("the entry has %d records, want 6", e.Records)
		}
		s.answered(3)
		wantOffsets(t, pends, 0, 2, 4)
	})
}

func TestSmallEntriesNeedNoTurn(t *testing.T) {
	s, _ := withoutTurns(t)
	s.p.size.bytes = turnBytes - 1
	s.publish(0)
	s.wantSubmitted(1, "without a turn")
}

// If the disk hangs, no turn ends.
func TestAnEntryDoesNotWaitForEver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, turns := withoutTurns(t)
		s.publish(0, 2)
		if e := s.commit(s.take(), 1); e.Records != 4 {
			t.Fatalf("the entry has %d records, want 4", e.Records)
		}
		s.p.endTurn()
		wantTurns(t, turns, writeTurns)
	})
}

func TestATurnEndsWithoutAWrite(t *testing.T) {
	for name, fault := range map[string]func(*scriptedRaft, func()){
		"the node no longer leads": func(s *scriptedRaft, begin func()) { s.p.leadership(false, 0); begin() },
		"raft takes no entry":      func(s *scriptedRaft, begin func()) { s.refuse = errors.New("stopped"); begin() },
		"raft refuses the entry":   func(s *scriptedRaft, begin func()) { begin(); s.take().waiter.resolved(nil, hraft.ErrNotLeader) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, turns := withoutTurns(t)
				s.publish(0)
				fault(s, func() { <-turns })
				synctest.Wait()
				wantTurns(t, turns, writeTurns-1)
				if pend := s.answered(1)[0]; pend.Err == nil {
					t.Error("the batch was acknowledged")
				}
			})
		})
	}
}

func TestATurnEndsWithTheWrite(t *testing.T) {
	n := newNode(t)
	n.open()
	budget := NewBudget(1 << 20)
	p := n.partition(func(c *PartitionConfig) { c.Budget = budget }).lead()
	defer p.Close()
	must(t, p.publish(&Pending{Count: 1}, batch(0, 0, turnBytes)).Err)
	held, release := n.fs.holdSync()
	must(t, p.Publish(&Pending{Count: 1}, batch(0, 0, 100)))
	wait(t, held, "the sync")
	during := len(budget.turns)
	release()
	if during != 1 {
		t.Errorf("%d turns are in use during the sync, want 1", during)
	}
	must(t, p.take(1)[0].Err)
	wantTurns(t, budget.turns, 0)
}
