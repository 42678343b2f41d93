package streams

import (
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/catalog/streamsettings"
)

func TestLimitAge(t *testing.T) {
	a := settingFlag{Unit: streamsettings.Duration}
	for s, want := range map[string]time.Duration{"none": 0, "0": 0, "7d": 7 * 24 * time.Hour} {
		if err := a.Set(s); err != nil || time.Duration(a.value) != want {
			t.Errorf("%q: %v, %v", s, a.value, err)
		}
	}
	if err := a.Set("-1h"); err == nil {
		t.Error("-1h is taken")
	}
}
