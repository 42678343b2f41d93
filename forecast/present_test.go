package forecast

import (
	"math"
	"testing"
	"time"
)

func TestFullAtPresentRates(t *testing.T) {
	all := math.Inf(1)
	for name, x := range map[string]struct {
		free   float64
		logs   []Growth
		after  time.Duration
		stream string
	}{
		"no traffic":                 {1000, nil, Never, ""},
		"no traffic on a full disk":  {-5, nil, Never, ""},
		"one stream":                 {1000, []Growth{{"a", 10, all}}, 101 * time.Second, "a"},
		"more than a day":            {1e6, []Growth{{"a", 10, all}}, Never, ""},
		"retention stops it":         {1000, []Growth{{"a", 500, 999}}, Never, ""},
		"the slower one fills it":    {1000, []Growth{{"fast", 100, 200}, {"slow", 1, all}}, 801 * time.Second, "slow"},
		"partitions count together":  {700, []Growth{{"a", 3, all}, {"b", 2, all}, {"b", 2, all}}, 101 * time.Second, "b"},
		"above its limit frees none": {1000, []Growth{{"a", 10, all}, {"b", 10, -5000}}, 101 * time.Second, "a"},
	} {
		if after, stream := FullAtPresentRates(x.free, x.logs); after != x.after || stream != x.stream {
			t.Errorf("%s: full after %v by %q, want %v by %q", name, after, stream, x.after, x.stream)
		}
	}
}
