package disk

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestStalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Stalls
		others := func(synced bool, wantStall, wantStalled time.Duration) {
			t.Helper()
			for range 10 {
				s.begin()
				time.Sleep(50 * time.Millisecond)
				s.end(synced)
			}
			if stall, stalled := s.Read(); stall != wantStall || stalled != wantStalled {
				t.Errorf("%v and %v, want %v and %v", stall, stalled, wantStall, wantStalled)
			}
		}
		s.begin()
		others(true, 0, 0) // the disk is busy
		others(false, time.Second/2, time.Second/2)
		s.end(true)
		time.Sleep(time.Hour) // it is idle
		others(true, 0, time.Second/2)
	})
}
