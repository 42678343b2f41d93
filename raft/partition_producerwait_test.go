package raft

import (
	"testing"
	"time"
)

// withWaits returns a scripted partition in which entries wait for more batches.
func withWaits(t *testing.T) *scriptedRaft {
	s := scripted(t, 1)
	s.p.wait.toSkip = 0
	return s
}

// setLatency sets the average time of an entry. With a long one, a wait ends only when enough batches arrive.
func (s *scriptedRaft) setLatency(latency time.Duration) {
	s.p.mu.Lock()
	defer s.p.mu.Unlock()
	s.p.latency = latency
}

// wantSubmitted checks how many entries are in raft's hands.
func (s *scriptedRaft) wantSubmitted(n int, when string) {
	s.t.Helper()
	if got := s.waiting(); got != n {
		s.t.Fatalf("%s %d entries are in raft's hands, want %d", when, got, n)
	}
}

// One sync serves four producers with one batch in flight each, or one producer with four.
func TestAnEntryWaitsForAnsweredProducers(t *testing.T) {
	s := withWaits(t)
	s.setLatency(time.Hour)
	pends := s.publish(0)
	pends = append(pends, s.publish(2, 4, 6)...)
	s.commit(s.take(), 1)
	s.wantSubmitted(0, "before the first producer has sent again")
	pends = append(pends, s.publish(8)...)
	if e := s.commit(s.take(), 1); e.Records != 8 {
		t.Fatalf("the second entry has %d records, not those of all four", e.Records)
	}
	pends = append(pends, s.publish(10, 12, 14)...)
	s.wantSubmitted(0, "when three of four producers have sent again")
	pends = append(pends, s.publish(16)...)
	if e := s.commit(s.take(), 1); e.Records != 8 {
		t.Fatalf("the third entry has %d records, not those of all four", e.Records)
	}
	s.answered(len(pends))
	wantOffsets(t, pends, 0, 2, 4, 6, 8, 10, 12, 14, 16)
}

// A producer with a single batch in flight never waits.
func TestOneBatchInFlightDoesNotWait(t *testing.T) {
	s := withWaits(t)
	s.setLatency(time.Hour)
	for i := range uint64(5) {
		s.publish(2 * i)
		s.wantSubmitted(1, "with a single producer")
		s.commit(s.take(), 1)
	}
}

// The producers that were answered send nothing more. The other batches wait only as long as an entry takes, or half as long.
func TestWaitWithoutFurtherBatches(t *testing.T) {
	s := withWaits(t)
	s.publish(0, 2)
	s.setLatency(20 * time.Millisecond)
	s.commit(s.take(), 1)
	if e := s.commit(s.take(), 1); e.Records != 2 {
		t.Fatalf("an entry of %d records", e.Records)
	}
}

// A wait for few batches is half as long, because as many may arrive by chance.
func TestWaitForFewBatchesIsShorter(t *testing.T) {
	for expected, want := range map[int]time.Duration{2: 30 * time.Minute, 3: 30 * time.Minute, 4: time.Hour, 9: time.Hour} {
		s := withWaits(t)
		for i := range expected {
			s.publish(2 * uint64(i))
		}
		s.setLatency(time.Hour)
		s.commit(s.take(), 1)
		s.p.mu.Lock()
		got := time.Until(s.p.wait.until)
		s.p.wait.timer.Stop()
		s.p.mu.Unlock()
		if got > want || got < want-10*time.Minute {
			t.Errorf("the wait for %d batches is %v, want about %v", expected, got, want)
		}
	}
}

// A single stall of the disk hardly changes the average time of an entry. Many slow entries do.
func TestAStallHardlyChangesTheAverage(t *testing.T) {
	s := withWaits(t)
	s.setLatency(time.Millisecond)
	s.p.mu.Lock()
	defer s.p.mu.Unlock()
	if s.p.recordLatencyLocked(8 * time.Second); s.p.latency > 2*time.Millisecond {
		t.Errorf("entries of 1 ms, then one of 8 s: %v", s.p.latency)
	}
	for range 100 {
		s.p.recordLatencyLocked(8 * time.Second)
	}
	if s.p.latency < 7*time.Second {
		t.Errorf("100 entries of 8 s each: %v", s.p.latency)
	}
}

// After a wrong guess, some entries do not wait. After each further wrong guess there are more of them.
func TestWrongGuessesBecomeRare(t *testing.T) {
	s := withWaits(t)
	s.publish(0)
	next, a := uint64(2), s.take()
	for _, want := range []int{0, 1, 3, 7, 15, 31, 63, 63} {
		for rested := 0; ; rested++ {
			s.publish(next)
			next += 2
			s.setLatency(time.Hour)
			s.commit(a, 1)
			if s.waiting() == 0 {
				if rested != want {
					t.Fatalf("%d entries did not wait, want %d", rested, want)
				}
				break
			}
			a = s.take()
		}
		s.p.mu.Lock()
		s.p.wait.until = time.Time{}
		s.p.mu.Unlock()
		s.p.endWait()
		a = s.take()
	}
	s.commit(a, 1)
}

// A large entry gains nothing by waiting, and a closed partition does not wait.
func TestEntriesThatDoNotWait(t *testing.T) {
	s := withWaits(t)
	s.setLatency(time.Hour)
	large := batch(5, 2, waitBytes)
	s.publish(0)
	must(t, s.p.Publish(&Pending{Producer: 5, Sequence: 2, Count: 2}, large))
	s.commit(s.take(), 1)
	s.wantSubmitted(1, "after a small entry, with a large batch queued,")
	s.publish(4)
	s.commit(s.take(), 1)
	s.wantSubmitted(1, "after a large entry")
	s.publish(6)
	s.commit(s.take(), 1)
	s.wantSubmitted(0, "after another small entry")
	s.p.mu.Lock()
	s.p.closed = true
	s.p.flushLocked()
	s.p.mu.Unlock()
	s.commit(s.take(), 1)
}
