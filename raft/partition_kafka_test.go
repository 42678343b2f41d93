package raft

import (
	"testing"

	"github.com/tidewire/tidewire/storage"
)

func TestKafkaProducers(t *testing.T) {
	s := scripted(t, 1)
	s.p.state.table.expired = 3
	publish := func(producer, sequence uint64, count uint32, size int) (*Pending, error) {
		pend := &Pending{Producer: producer, Sequence: sequence, Count: count, Kafka: true}
		return pend, s.p.Publish(pend, batch(producer, sequence, size))
	}
	stores := func(producer, sequence uint64, count uint32, want storage.Offset) {
		t.Helper()
		first, err := publish(producer, sequence, count, 30)
		must(t, err)
		inFlight, err := publish(producer, sequence, count, 40) // the same batch with other bytes
		must(t, err)
		s.commit(s.take(), 1)
		s.answered(2)
		later, err := publish(producer, sequence, count, 50)
		must(t, err)
		s.answered(1)
		for _, pend := range []*Pending{first, inFlight, later} {
			if pend.Err != nil || pend.Offset != want {
				t.Fatalf("sequence %d: %+v, want offset %d", sequence, pend, want)
			}
		}
	}
	const last = 1<<31 - 1
	stores(2, last-2, 2, 0) // it may have been forgotten
	stores(2, last, 3, 2)
	stores(2, 2, 1, 5) // its sequences have wrapped
	if pend, err := publish(2, last, 3, 30); err != nil || pend.Offset != 2 || !pend.Duplicate {
		t.Fatalf("a batch from before the wrap: %+v, %v", pend, err)
	}
	s.answered(1)
	_, err := publish(2, 4, 1, 30)
	wantErr(t, err, ErrSequenceGap)
	for _, sequence := range []uint64{1, last} { // this one cannot have been forgotten
		_, err = publish(4, sequence, 1, 30)
		wantErr(t, err, ErrSequenceGap)
	}
	again, err := decodeState(s.p.state.encode(), defaultLimits)
	if must(t, err); again.table.producers[2].next != 1<<31+3 {
		t.Fatalf("after a snapshot: %+v", again.table.producers[2])
	}
}
