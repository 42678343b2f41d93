package placement

import (
	"testing"
	"testing/synctest"
	"time"
)

// A node with many partitions rests after a check. It keeps a Wake meanwhile, and retries the pending partitions.
func TestRestBetweenChecks(t *testing.T) {
	for _, c := range []struct {
		partitions int
		woken      bool
		wait       time.Duration
		retries    int
	}{
		{partitions: 199, woken: true},
		{partitions: 200, woken: true, wait: 10 * time.Millisecond},
		{partitions: 3000, woken: true, wait: 150 * time.Millisecond, retries: 1},
		{partitions: 3000, wait: membersTick, retries: 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			wake := make(chan struct{}, 1)
			if c.woken {
				wake <- struct{}{}
			}
			retries := 0
			began := time.Now()
			awaitCheck(t.Context(), time.After(membersTick), wake, c.partitions, func() bool {
				retries++
				return retries < 2
			})
			if wait := time.Since(began); wait != c.wait || retries != c.retries {
				t.Errorf("%+v: the check comes after %v and %d retries", c, wait, retries)
			}
		})
	}
}
