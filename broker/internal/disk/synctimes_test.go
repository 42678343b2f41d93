package disk

import (
	"testing"
	"time"
)

func TestSyncTimes(t *testing.T) {
	var s SyncTimes
	now := time.Unix(1e9, 0)
	step := func(n int, took, want time.Duration) {
		t.Helper()
		for range n {
			s.add(now, took)
		}
		if got := s.Median(now); got != want {
			t.Errorf("after %d syncs of %v, the median is %v, want %v", n, took, got, want)
		}
	}
	step(fewestSyncs-1, time.Second, 0)
	step(1000, time.Millisecond, time.Millisecond)
	step(3, time.Second, time.Millisecond)
	step(syncsKept/2, time.Second, time.Second)
	now = now.Add(syncsMaxAge + 1)
	step(0, 0, 0)
}
