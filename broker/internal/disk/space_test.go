package disk

import (
	"strings"
	"sync"
	"sync/atomic"
	"testing"
)

// A refusal names the number with which the free space is compared, also while publishes still wait although the floor is free again.
func TestRefusalNamesWhatIsCompared(t *testing.T) {
	const floor, taken = 800, 30
	s := &Space{checkSoon: make(chan struct{}, 1)}
	s.endCheck(s.beginCheck(), floor+50, 1<<20, floor, taken)
	if want := "850 bytes are free; publishes resume when 930 are (800 are kept free)"; !strings.Contains(s.Refusal(false).Error(), want) {
		t.Errorf("it says %q", s.Refusal(false))
	}
	if room := s.endCheck(s.beginCheck(), s.resume.Load(), 1<<20, floor, taken); room != floor/resumeShare {
		t.Errorf("with the named number free there is room for %d, want %d", room, floor/resumeShare)
	}
	// In a burst, publishes are refused before a look says that the disk is full.
	s.endCheck(s.beginCheck(), 10*floor, 1<<20, floor, 0)
	s.CountWrite(10 * floor)
	if !s.Full.Load() || !strings.Contains(s.Refusal(false).Error(), "after the next check") {
		t.Errorf("it says %q", s.Refusal(false))
	}
}

// What happens during a look at the disk is counted at least once. After a later look has seen it, it is not counted any more.
func TestLookForgetsNothing(t *testing.T) {
	const floor, unit = 1000, 100
	fresh := func(free int64) *Space {
		s := &Space{checkSoon: make(chan struct{}, 1)}
		s.endCheck(s.beginCheck(), free, 1<<20, floor, 0)
		return s
	}
	fits := func(s *Space) (count int) {
		for s.Reserve(unit) {
			count++
		}
		return count
	}
	// The WAL leaves as much as the floor free above it.
	if got := fits(fresh(2*floor + 5*unit)); got != 5 {
		t.Fatalf("%d fit, want 5", got)
	}
	for name, tc := range map[string]struct {
		before, meanwhile func(*Space)
		fit               int
	}{
		"nothing":                       {fit: 5},
		"reserved before":               {before: func(s *Space) { s.Reserve(unit) }, fit: 4},
		"reserved meanwhile":            {meanwhile: func(s *Space) { s.Reserve(unit) }, fit: 4},
		"released meanwhile":            {before: func(s *Space) { s.Reserve(unit) }, meanwhile: func(s *Space) { s.Release(unit) }, fit: 4},
		"released before":               {before: func(s *Space) { s.Reserve(unit); s.Release(unit) }, fit: 5}, // free shows it
		"reserved and released between": {meanwhile: func(s *Space) { s.Reserve(unit); s.Release(unit) }, fit: 4},
	} {
		s := fresh(2*floor + 5*unit)
		if tc.before != nil {
			tc.before(s)
		}
		began := s.beginCheck()
		if tc.meanwhile != nil {
			tc.meanwhile(s)
		}
		s.endCheck(began, 2*floor+5*unit, 1<<20, floor, 0)
		if got := fits(s); got != tc.fit {
			t.Errorf("%s: %d fit, want %d", name, got, tc.fit)
		}
	}
	s := fresh(2*floor + 5*unit)
	s.Reserve(unit)
	s.Release(unit)
	if got := fits(s); got != 4 {
		t.Errorf("before the next look, released space was reserved again: %d fit", got)
	}

	// Bytes of publishes that are admitted during a look count against what is left.
	s = fresh(3 * floor)
	began := s.beginCheck()
	s.CountWrite(floor/2 - frameCost)
	s.endCheck(began, 3*floor, 1<<20, floor, 0)
	if got := s.left.Load(); got != 0 {
		t.Errorf("%d left, want 0", got)
	}
}

// However looks and reservations meet, no more is reserved than there is.
func TestReserveBesideLooks(t *testing.T) {
	const floor, unit, spares = 1 << 20, 100, 50
	s := &Space{checkSoon: make(chan struct{}, 1)}
	free := int64(2*floor + spares*unit) // nothing is written meanwhile
	s.endCheck(s.beginCheck(), free, 1<<30, floor, 0)
	var promised atomic.Int64
	var wg sync.WaitGroup
	done := make(chan struct{})
	wg.Go(func() {
		for {
			select {
			case <-done:
				return
			default:
				s.endCheck(s.beginCheck(), free, 1<<30, floor, 0)
			}
		}
	})
	var reservers sync.WaitGroup
	for range 4 {
		reservers.Go(func() {
			for range 2000 {
				if s.Reserve(unit) {
					promised.Add(unit)
				}
			}
		})
	}
	reservers.Wait()
	close(done)
	wg.Wait()
	if got := promised.Load(); got != spares*unit {
		t.Errorf("%d bytes were reserved, there are %d", got, spares*unit)
	}
}

func TestReplicasShareWhatTheyBorrowOfAFullDisk(t *testing.T) {
	var s Space
	s.Full.Store(true)
	look := func(free int64) { s.endCheck(s.beginCheck(), free, 10_000, 1000, 0) }
	borrow := func(want int) {
		t.Helper()
		look(900)
		got := 0
		for got < 9 && s.Borrow(100) {
			got++
		}
		if got != want {
			t.Errorf("%d replicas get 100 of 900 free bytes, want %d", got, want)
		}
	}
	borrow(2)
	borrow(0)
	s.Borrow(-100)
	borrow(1)
	look(2000)
	borrow(2)
}

// A rewrite leaves half of the floor, or takes at most a quarter of the free space.
func TestRoomToRewrite(t *testing.T) {
	for free, most := range map[int64]int64{5000: 4500, 401: 100} {
		s := new(Space)
		s.endCheck(s.beginCheck(), free, 1<<20, 1000, 0)
		if !s.RoomToRewrite(most) || s.RoomToRewrite(most+1) {
			t.Errorf("with %d bytes free, the limit is not %d", free, most)
		}
	}
}

// Between two looks, publishes are refused only if they may have used much of the free space. One record can be larger than the floor.
func TestBurstIsRefusedOnlyNearTheFloor(t *testing.T) {
	const floor, record = 1 << 20, 16 << 20
	for free, want := range map[int64]int{floor + 1: 1, 5 * record: 3, 200 * record: 100} {
		s := &Space{checkSoon: make(chan struct{}, 1)}
		s.endCheck(s.beginCheck(), free, 1<<40, floor, 0)
		admitted := 0
		for ; !s.Full.Load(); admitted++ {
			s.CountWrite(record)
		}
		if admitted != want || len(s.checkSoon) != 1 {
			t.Errorf("with %d bytes free, %d records are admitted and %d looks asked for, want %d and 1", free, admitted, len(s.checkSoon), want)
		}
	}
}
