package raft

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/internal/sources"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

var workerSource = sources.Ref{Consumer: "workers", Stream: "jobs", Generation: 7}

func stateWithSources() *partitionState {
	s := stateWithAges()
	s.sources.Store(&sources.Marks{Sources: []sources.Ref{workerSource}, Records: []sources.Mark{{Sequence: 3, Tag: 1}}}, 40)
	return s
}

// sourceScript is a leader that gets results. Each attempt has other ids, as if the window had ended.
type sourceScript struct {
	*scriptedRaft
	term     storage.Term
	attempts int
	seeks    uint64 // of the consumer, as far as its worker knows
}

func (s *sourceScript) results(sequences ...uint64) *Pending {
	s.attempts++
	var names []string
	for _, sequence := range sequences {
		names = append(names, fmt.Sprint(s.attempts, "/", sequence))
	}
	pend := named(names...)
	pend.Sources = []sources.Ref{{Key: workerSource.Key, Generation: workerSource.Generation + s.seeks}}
	for _, sequence := range sequences {
		pend.If.Origins = append(pend.If.Origins, wire.Origin{Source: 1, Sequence: sequence, Tag: 1})
	}
	return pend
}

func (s *sourceScript) store(sequences ...uint64) {
	s.t.Helper()
	must(s.t, s.offer(s.results(sequences...)))
	if s.waiting() != 1 {
		s.t.Fatalf("the results of %v are not on their way", sequences)
	}
	s.commit(s.take(), s.term)
	s.answered(1)
}

// park offers results that must wait for a query.
func (s *sourceScript) park(sequences ...uint64) *Pending {
	s.t.Helper()
	pend := s.results(sequences...)
	must(s.t, s.offer(pend))
	if s.waiting() != 0 || !s.p.Inputs()[0].Waiting {
		s.t.Fatalf("the results of %v do not wait", sequences)
	}
	return pend
}

func (s *sourceScript) query() InputQuery { return s.p.QueryInput(workerSource.Key) }

func ended(sequences ...uint64) sources.Progress {
	return sources.Progress{Generation: 7, Ended: offsets.Of(sequences...)}
}

func (s *sourceScript) wantRefused(reason error, records ...uint32) {
	s.t.Helper()
	err := s.answered(1)[0].Err
	if refusal, ok := errors.AsType[*SourceError](err); !ok || !errors.Is(err, reason) || !slices.Equal(refusal.Records, records) {
		s.t.Fatalf("got %v (%+v), want %v for the records %v", err, refusal, reason, records)
	}
}

// afterRelease returns a leader that has stored the results of 0, 1 and 3, and has released those of 0 and 3.
func afterRelease(t *testing.T) *sourceScript {
	s := &sourceScript{scriptedRaft: scripted(t, 1), term: 1}
	s.store(0, 1, 3)
	s.query().Answer(ended(0, 3), false)
	must(t, s.p.applySourceCommands(slices.Concat(s.p.Releases()...)))
	return s
}

func TestUnfinishedResults(t *testing.T) {
	s := afterRelease(t)
	wantDuplicates(t, s.offer(s.results(2, 1)), DuplicateRecord{1, 1})
	s.store(2, 4)

	snapshot, err := partitionMachine{s.p}.Snapshot()
	must(t, err)
	next := &sourceScript{scriptedRaft: scripted(t, 1), attempts: 100}
	next.p.state, err = decodeState(snapshot, defaultLimits)
	must(t, err)
	wantDuplicates(t, next.offer(next.results(1, 2, 5)), DuplicateRecord{0, 1}, DuplicateRecord{1, 3})
}

// Only a query that begins after a result has arrived can call it late.
func TestLateResultNeedsNewerQuery(t *testing.T) {
	s := afterRelease(t)
	early := s.query()
	s.park(2, 0, 3)
	early.Answer(ended(0, 3), false)
	if !s.p.Inputs()[0].Waiting {
		t.Fatal("an earlier query has decided")
	}
	s.query().Answer(ended(3), false) // 0 was redriven
	s.wantRefused(ErrSourceFinished, 2)
	s.store(2, 0)
}

// A seek leaves the failed job 0 in place, and delivers 1 again. The results arrive before the leader knows of the seek.
func TestResultsAfterSeek(t *testing.T) {
	s := &sourceScript{scriptedRaft: scripted(t, 1), term: 1}
	s.store(0, 1)
	s.query().Answer(ended(), false)
	s.seeks++
	moved := sources.Progress{Generation: 8, Carried: 1}
	s.park(0, 1)
	s.query().Answer(moved, false)
	wantErr(t, s.answered(1)[0].Err, ErrUndecided)
	wantDuplicates(t, s.offer(s.results(0, 1)), DuplicateRecord{0, 0})
	s.store(1)
	must(t, s.p.applySourceCommands(slices.Concat(s.p.Releases()...)))
	wantDuplicates(t, s.offer(s.results(0, 1)), DuplicateRecord{0, 0}, DuplicateRecord{1, 2})

	s.seeks-- // a worker that has missed the seek
	s.park(1)
	s.query().Answer(moved, false)
	s.wantRefused(ErrSourceFinished, 0)
}

func TestNewLeaderAsksAgain(t *testing.T) {
	s := afterRelease(t)
	old := s.query()
	s.park(0)
	s.p.leadership(false, 1)
	wantErr(t, s.answered(1)[0].Err, ErrNotLeader)
	s.p.leadership(true, 3)
	s.term = 3
	old.Answer(ended(), false) // the leader of term 2 may have released more
	s.park(2)
	s.query().Answer(ended(0, 3), false)
	wantErr(t, s.answered(1)[0].Err, ErrUndecided)
	s.store(2)
}

func TestInputDoesNotAnswer(t *testing.T) {
	s := afterRelease(t)
	s.park(4, 0)
	s.query().Fail(false)
	wantErr(t, s.answered(1)[0].Err, ErrUndecided)
	s.park(4, 0)
	s.query().Fail(true)
	s.wantRefused(ErrSourceSilent, 1)
	s.store(4)
}

// A source at its limit takes no new result, but still recognises a stored one.
func TestSourceIsFull(t *testing.T) {
	s := &sourceScript{scriptedRaft: scripted(t, 1), term: 1}
	marks := sources.Marks{Sources: []sources.Ref{workerSource}}
	for i := range uint32(sources.MaxUnfinished) {
		marks.Records = append(marks.Records, sources.Mark{Record: i, Sequence: uint64(i), Tag: 1})
	}
	s.p.state.sources.Store(&marks, 0)
	wantErr(t, s.offer(s.results(sources.MaxUnfinished)), ErrSourceFull)
	wantDuplicates(t, s.offer(s.results(5)), DuplicateRecord{0, 5})
}

// Another input has the same ids, so they must not answer first.
func TestImportVerdictBeforeIDs(t *testing.T) {
	s := scripted(t, 1)
	line := func(tag uint64) *Pending {
		pend := named("night-1")
		pend.Sources = []sources.Ref{{Import: wire.IDOf("night")}}
		pend.If.Origins = []wire.Origin{{Source: 1, Tag: tag}}
		return pend
	}
	must(t, s.offer(line(1)))
	s.commit(s.take(), 1)
	wantDuplicates(t, s.offer(line(1)), DuplicateRecord{0, 0})
	wantErr(t, s.offer(line(2)), ErrSourceConflict)
	must(t, s.p.applySourceCommands(sources.Finish(sources.Key{Import: wire.IDOf("night")}, 1, nil, 0)))
	wantErr(t, s.offer(line(2)), ErrSourceFinished)
}
