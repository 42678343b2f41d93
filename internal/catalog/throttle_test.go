package catalog

import (
	"encoding/json"
	"errors"
	"testing"
)

// The lower one of the two limits holds. The autopilot's changes no stream, and each way to end it leaves the operator's.
func TestTwoRateLimits(t *testing.T) {
	const mib = 1 << 20
	for _, end := range []string{"lift", "mode off", "mode advise", "throttle off"} {
		s := newScript(t, "nodes 3", "throttle on", "part 1,2,3 1", "limit 1 5")
		st, _ := s.partition(1)
		limits := func(rate uint64) error {
			return s.act(Action{Kind: KindFlood, Stream: st.ID, Throttle: Throttle{Rate: rate}})
		}
		for auto, want := range map[uint64]uint64{2 * mib: 2 * mib, 9 * mib: 5 * mib} {
			if err := limits(auto); err != nil || s.RateLimit(st) != want || s.Streams[st.ID] != st {
				t.Errorf("with %d of the autopilot, the limit is %d: %v", auto, s.RateLimit(st), err)
			}
		}
		var copied State
		if saved, _ := json.Marshal(s.State); json.Unmarshal(saved, &copied) != nil || copied.Throttle(st.ID) != s.Throttle(st.ID) ||
			copied.Streams[st.ID].RateLimit != 5*mib || !copied.Autopilot.Throttling || len(copied.Autopilot.Actions) != 1 {
			t.Errorf("a snapshot has %+v", copied.Autopilot)
		}
		lift := Action{Kind: KindFloodOver, Stream: st.ID}
		if end != "lift" {
			if s.change(end); !errors.Is(limits(mib), ErrOutdated) {
				t.Errorf("after %s, a decision from before sets a limit", end)
			}
		} else if first, second := s.act(lift), s.act(lift); first != nil || !errors.Is(second, ErrOutdated) {
			t.Errorf("two lifts: %v, %v", first, second)
		}
		if got := s.RateLimit(s.Streams[st.ID]); got != 5*mib || s.Throttle(st.ID) != (Throttle{}) {
			t.Errorf("after %s, the limit is %d, and the autopilot has %+v", end, got, s.Throttle(st.ID))
		}
	}
}

func TestLeastRateLimit(t *testing.T) {
	spec, update := StreamSpec{Name: "s", RateLimit: 1023}, StreamUpdate{RateLimit: new(uint64(1))}
	if create, edit := spec.validate(), update.validate("s"); !errors.Is(create, ErrLimit) || !errors.Is(edit, ErrLimit) {
		t.Errorf("limits below 1 KiB: %v, %v", create, edit)
	}
}
