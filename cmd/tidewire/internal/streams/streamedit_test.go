package streams

import (
	"testing"
	"time"
)

func TestLimitAge(t *testing.T) {
	for s, want := range map[string]time.Duration{"none": 0, "0": 0, "7d": 7 * 24 * time.Hour} {
		var a limitAge
		if err := a.Set(s); err != nil || time.Duration(a.Age) != want {
			t.Errorf("%q: %v, %v", s, a.Age, err)
		}
	}
	if err := new(limitAge).Set("-1h"); err == nil {
		t.Error("-1h is taken")
	}
}
