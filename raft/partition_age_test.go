package raft

import (
	"bytes"
	"encoding/hex"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/raft/internal/entryfmt"
	"github.com/tidewire/tidewire/storage"
)

const year = 365 * 24 * time.Hour

// agingRaft is a partition in a synctest bubble, whose wall clock is wrong by off.
type agingRaft struct {
	*scriptedRaft
	off time.Duration
}

func withAging(t *testing.T, test func(*testing.T, *agingRaft)) {
	synctest.Test(t, func(t *testing.T) {
		s := &agingRaft{scriptedRaft: scripted(t, 1)}
		s.p.cfg.Clock = func() time.Time { return time.Now().Add(s.off) }
		test(t, s)
	})
}

// store commits a batch while the clock is wrong by off.
func (s *agingRaft) store(pend *Pending, off time.Duration) storage.Entry {
	s.t.Helper()
	s.off = off
	must(s.t, s.offer(pend))
	defer s.pass(0)
	return s.commit(s.take(), 1)
}

// pass lets time pass, and then commits a mark if one is due.
func (s *agingRaft) pass(d time.Duration) (marked bool) {
	time.Sleep(d)
	m := s.p.dueMark(s.p.cfg.Clock())
	if m != nil {
		partitionMachine{s.p}.Apply(storage.Entry{Payload: entryfmt.EncodeAgeMark(m.AgeMark)})
	}
	return m != nil
}

func (s *agingRaft) wantAge(e storage.Entry, want time.Duration) {
	s.t.Helper()
	now := s.p.cfg.Clock().UnixMilli()
	if got := time.Duration(now-s.p.StoredAt(e.Base, e.Time, now)) * time.Millisecond; got > want || got < want-want/100 {
		s.t.Errorf("record %d has the age %s, want %s", e.Base, got, want)
	}
}

func TestAgeRecovers(t *testing.T) {
	withAging(t, func(t *testing.T, s *agingRaft) {
		before := s.store(named(""), 0)
		if s.pass(time.Hour) {
			t.Error("a partition with the right time gets a mark")
		}
		wrong, first := s.store(named(""), year), s.store(named(""), 0)
		s.pass(time.Hour)
		second := s.store(named(""), 0)
		s.pass(time.Minute)
		if second.Time != wrong.Time {
			t.Errorf("the time %d follows %d", second.Time, wrong.Time)
		}
		s.wantAge(before, 121*time.Minute)
		s.wantAge(wrong, 61*time.Minute)
		s.wantAge(first, 61*time.Minute)
		s.wantAge(second, time.Minute)
		if got := s.p.AgedBelow(time.Hour); got != second.Base {
			t.Errorf("the records below %d are over an hour old", got)
		}
		if s.p.Outlived(before.Base, before.Time, 3*time.Hour) || !s.p.Outlived(first.Base, first.Time, 59*time.Minute) {
			t.Error("tombstones do not stay for their grace time")
		}
		if since := (partitionMachine{s.p}).knownSince(time.Hour); since <= first.Time {
			t.Error("a replica that may have missed a tombstone keeps its records")
		}
	})
}

// No sequence of wrong clocks leaves a record older than it is.
func TestWrongClocksAgeNothing(t *testing.T) {
	for _, ahead := range []time.Duration{0, year} {
		withAging(t, func(_ *testing.T, s *agingRaft) {
			right, other := s.store(named(""), 0), s.store(named(""), ahead)
			for _, off := range []time.Duration{-year, -time.Hour, year / 12, -year, 0} {
				s.store(named(""), off)
				s.pass(time.Minute)
			}
			s.wantAge(right, 5*time.Minute)
			s.wantAge(other, 5*time.Minute)
		})
	}
}

func TestIDsAndProducersAgeAfterWrongTime(t *testing.T) {
	withAging(t, func(t *testing.T, s *agingRaft) {
		within := func(name string) *Pending {
			pend := named(name)
			pend.Window = 10 * time.Minute
			return pend
		}
		busy := func(times int, gap time.Duration) {
			for range times {
				s.pass(gap)
				s.store(named(""), 0)
			}
		}
		s.store(within("before"), 0)
		s.store(&Pending{Producer: 5, Count: 1}, year)
		s.store(within("after"), 0)
		busy(590, time.Second)
		wantDuplicates(t, s.offer(within("before")), DuplicateRecord{0, 0})
		wantDuplicates(t, s.offer(within("after")), DuplicateRecord{0, 2})
		s.pass(20 * time.Second)
		if s.store(within("after"), 0); s.p.state.ids.len() != 1 {
			t.Errorf("%d ids after their window", s.p.state.ids.len())
		}
		if busy(6*24, time.Hour); len(s.p.state.table.producers) != 1 {
			t.Error("the producer has expired early")
		}
		if busy(2*24, time.Hour); len(s.p.state.table.producers) != 0 {
			t.Error("the producer has not expired")
		}
	})
}

func TestIdlePartitionGetsFewAgeMarks(t *testing.T) {
	withAging(t, func(t *testing.T, s *agingRaft) {
		s.store(named(""), year)
		s.store(named(""), 0)
		marks := 0
		for began := time.Now(); time.Since(began) < year; {
			if s.pass(max(AgeInterval, time.Since(began)/500)) {
				marks++
			}
		}
		if stored := time.Duration(s.p.state.ages.reading) * time.Millisecond; marks > 600 || stored < year-year/25 {
			t.Errorf("%d marks up to %s", marks, stored)
		}
	})
}

// Merging marks bounds the state, and never makes a record younger.
func TestAgeMarksMerge(t *testing.T) {
	var a ageMarks
	var ages [20]int64
	for i := range int64(5000) {
		a.reading = 251 * i
		a.addMark(storage.Offset(i + 1))
		for offset := range min(i, int64(len(ages))) {
			age, _ := a.age(storage.Offset(offset), a.reading)
			if want := a.reading - 251*offset; age < ages[offset] || age > want || age < want-want/100 {
				t.Fatalf("record %d has the age %d after %d, want %d", offset, age, ages[offset], want)
			}
			ages[offset] = age
		}
	}
	if len(a.marks) > 7*agePrecision {
		t.Errorf("%d marks", len(a.marks))
	}
}

func stateWithAges() *partitionState {
	s := stateWithIDs([]byte("data"))
	s.ages = ageMarks{marks: []entryfmt.AgeMark{{End: 3, At: 0}, {End: 5, At: 100}}, reading: 120, stamp: 9}
	return s
}

func TestAgeFormats(t *testing.T) {
	entry, state := entryfmt.EncodeAgeMark(entryfmt.AgeMark{End: 5, At: 100}), stateWithAges().encode()
	if got := hex.EncodeToString(append(entry[:2:2], entry[entryfmt.HeaderBytes:]...)); got != "0508"+"0500000000000000"+"6400000000000000" {
		t.Errorf("the entry is %s", got)
	}
	if !bytes.Equal(state, append([]byte{7, 18, 120, 2, 3, 0, 2, 100}, stateWithIDs([]byte("data")).encode()...)) {
		t.Errorf("the state is %x", state)
	}
	_, err := entryfmt.Parse(entryfmt.EncodeAgeMark(entryfmt.AgeMark{End: 5, At: -1}))
	wantErr(t, err, ErrFormat)
}

// A replica continues with the ages that it had, from its entries and from a snapshot.
func TestAgeAfterRestart(t *testing.T) {
	n := newNode(t)
	n.open()
	defer n.close()
	p := n.partition().lead()
	defer p.Close()
	p.publish(&Pending{Count: 1}, batch(0, 0, 30))
	for _, m := range []entryfmt.AgeMark{{End: 1, At: 0}, {End: 1, At: 2 * time.Hour.Milliseconds()}} {
		_, err := p.group.Propose(t.Context(), entryfmt.EncodeAgeMark(m)).Wait()
		must(t, err)
	}
	for range 2 {
		killed := n.copyKilled()
		killed.open()
		again := killed.partition().lead()
		for want, age := range []time.Duration{3 * time.Hour, time.Hour} {
			if start, err := again.Retain(Retention{Age: age}, nil); err != nil || start != storage.Offset(want) {
				t.Errorf("with the age limit %s, the log starts at %d: %v", age, start, err)
			}
		}
		again.Close()
		killed.close()
		must(t, p.roll())
	}
}
