package backoff

import (
	"context"
	"math"
	"testing"
	"testing/synctest"
	"time"
)

func TestPauses(t *testing.T) {
	p := Pauses{First: 3, Limit: 13}
	for range 2 {
		for i, want := range []time.Duration{3, 6, 12, 13, 13} {
			if got := p.Next(); got != want {
				t.Errorf("pause %d is %v, want %v", i, got, want)
			}
		}
		p.Reset()
	}
}

func TestDoubledDoesNotOverflow(t *testing.T) {
	for n := 34; n < 200; n++ {
		if got := Doubled(time.Second, math.MaxInt64, n); got != math.MaxInt64 {
			t.Errorf("a second, doubled %d times, is %v", n, got)
		}
	}
}

func TestSleepEndsWithContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
		defer cancel()
		began := time.Now()
		p := Pauses{First: time.Second, Limit: time.Minute}
		slept := 0
		for p.Sleep(ctx) {
			slept++
		}
		if took := time.Since(began); slept != 2 || took != 4*time.Second {
			t.Errorf("%d pauses passed in %v", slept, took)
		}
	})
}
