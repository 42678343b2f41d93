package raft

import (
	"encoding/binary"
	"errors"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/storage"
)

// If a producer sends different records with a sequence that was already used, they are refused, not acknowledged and dropped. That holds
// for batches in flight, for committed ones, after restoring a snapshot and after replaying the log.
func TestOtherRecordsUnderOneSequence(t *testing.T) {
	s := scripted(t, 1)
	check := func(when string) {
		t.Helper()
		for _, c := range []struct {
			what     string
			sequence uint64
			count    uint32
			content  uint64
		}{
			{"other records", 2, 2, 99},
			{"other records, fewer", 2, 1, 2},
			{"the records of two batches", 0, 4, 0},
			{"records across two batches", 1, 2, 0},
		} {
			err := s.p.Publish(&Pending{Producer: 5, Sequence: c.sequence, Count: c.count}, batch(5, c.content, 30))
			if e, ok := errors.AsType[*SequenceError](err); !ok || !errors.Is(err, ErrBadSequence) || e.Expected != 6 {
				t.Errorf("%s, %s: %v", when, c.what, err)
			}
		}
	}
	again := func(offset storage.Offset) {
		t.Helper()
		pend := s.publish(2)[0]
		s.answered(1)
		if pend.Err != nil || !pend.Duplicate || pend.Offset != offset {
			t.Errorf("the same batch again: %+v", pend)
		}
	}
	s.publish(0, 2, 4)
	check("in flight")
	waits := s.publish(2)[0]
	s.commit(s.take(), 1)
	s.commit(s.take(), 1)
	s.answered(4)
	if !waits.Duplicate || waits.Offset != 2 {
		t.Errorf("the same batch again, in flight: %+v", waits)
	}
	check("committed")
	again(2)

	state := s.p.state.encode()
	s.restore(state)
	check("restored")
	again(2)
	s.restore(nil)
	for _, e := range s.log {
		partitionMachine{s.p}.Apply(e)
	}
	if !slices.Equal(s.p.state.encode(), state) {
		t.Error("the replay leads to a different state")
	}
	check("replayed")
	again(2)
}

// restore replaces the state of the partition, as a snapshot does.
func (s *scriptedRaft) restore(b []byte) {
	state, err := decodeState(b, defaultLimits)
	must(s.t, err)
	s.p.mu.Lock()
	defer s.p.mu.Unlock()
	s.p.state = state
}

// A snapshot of version 2 has no checksums. Batches that were published before it are not compared; later ones are.
func TestStateOfVersion2(t *testing.T) {
	s := scripted(t, 1)
	s.publish(0)
	s.commit(s.take(), 1)
	s.answered(1)
	state := s.p.state.encode()
	state = state[:len(state)-1-5] // one batch: its count, and the number of checksums
	state[0] = 2
	s.restore(state)
	pend := &Pending{Producer: 5, Sequence: 0, Count: 2}
	must(t, s.p.Publish(pend, batch(5, 99, 30)))
	s.answered(1)
	if !pend.Duplicate {
		t.Errorf("%+v", pend)
	}
	s.publish(2)
	s.commit(s.take(), 1)
	s.answered(1)
	wantErr(t, s.p.Publish(&Pending{Producer: 5, Sequence: 2, Count: 2}, batch(5, 99, 30)), ErrBadSequence)
}

// Only the last 256 batches are compared, the same ones on every replica.
func TestSumsOfOldBatches(t *testing.T) {
	var sums batchSums
	for i := range uint32(1000) {
		sums.add(batchSum{2, i})
		end := 2 * uint64(i+1)
		for back := range min(uint64(i)+1, 300) {
			sequence := end - 2*back - 2
			if !sums.allow(end, sequence, batchSum{2, i - uint32(back)}) {
				t.Fatalf("after %d batches, the batch at sequence %d is not recognised", i+1, sequence)
			}
			if known := !sums.allow(end, sequence, batchSum{2, 5000}); known != (back < 256) {
				t.Fatalf("after %d batches, a different batch at sequence %d: %v", i+1, sequence, known)
			}
		}
	}
	if sums.allow(2000, 2000-2*256-2, batchSum{4, 1}) {
		t.Error("a batch was allowed that ends inside a known one")
	}
	if cap(sums) > 1024 {
		t.Errorf("room for %d", cap(sums))
	}
}

func FuzzFirstBatch(f *testing.F) {
	f.Add(batch(1, 2, 30))
	f.Add(binary.LittleEndian.AppendUint64(nil, 1<<32-1))
	f.Fuzz(func(t *testing.T, b []byte) {
		if size, _, ok := firstBatch(b); ok && (size < 8 || size > len(b)) {
			t.Fatalf("a batch of %d bytes in %d", size, len(b))
		}
	})
}
