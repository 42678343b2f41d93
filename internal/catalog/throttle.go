package catalog

import (
	"cmp"
	"context"
	"fmt"
	"maps"

	"github.com/tidewire/tidewire/proto/wire"
)

// Throttle is a rate limit that the autopilot has given a stream. That of an operator is Stream.RateLimit.
type Throttle struct {
	Rate uint64 `json:"rate"`           // bytes a second
	Time int64  `json:"time,omitempty"` // when the catalog set it, Unix ms
	// Free is how many more bytes of the stream its disks could take then.
	Free int64 `json:"free,omitempty"`
}

// RateLimit returns how many bytes a second clients may publish to a stream: the lower one of the operator's limit and
// the autopilot's. It returns 0 if there is neither.
func (s *State) RateLimit(st *Stream) uint64 {
	auto := s.Throttle(st.ID).Rate
	// 0 means no limit, so each limit stands in for the other one if that is 0.
	return min(cmp.Or(st.RateLimit, auto), cmp.Or(auto, st.RateLimit))
}

// Throttle returns the autopilot's limit of a stream; the zero value if there is none.
func (s *State) Throttle(stream uint64) Throttle {
	if s.Autopilot == nil {
		return Throttle{}
	}
	return s.Autopilot.Throttles[stream]
}

func validRateLimit(name string, limit uint64) error {
	if limit != 0 && limit < wire.LeastRateLimit {
		return &StreamError{
			Stream: name,
			Limit:  wire.LeastRateLimit,
			Detail: fmt.Sprintf("max_publish_rate is %d bytes a second: give at least 1 KiB, or 0 for no limit", limit),
			reason: ErrLimit,
		}
	}
	return nil
}

// SetThrottling says whether the autopilot gives streams rate limits while its mode is ModeOn. Turning that off lifts
// its limits.
//
// Errors: those of SetAutopilot.
func (c *Catalog) SetThrottling(ctx context.Context, on bool, options ...Option) error {
	if err := c.Confirm(ctx); err != nil || c.State().CurrentAutopilot().Throttling == on {
		return err // nil if the setting already has that value
	}
	_, err := c.propose(ctx, command{Op: opSetThrottling, On: on}, options...)
	return err
}

func setThrottling(s *State, cmd *command) (*State, error) {
	pilot := *s.CurrentAutopilot()
	if pilot.Throttling == cmd.On {
		return s, nil
	}
	pilot.Throttling = cmd.On
	pilot.Throttles = nil
	next := *s
	next.Autopilot = &pilot
	return &next, nil
}

// throttle applies an action of the autopilot that sets, changes or lifts the rate limit of a stream.
func throttle(s *State, cmd *command) (*State, error) {
	pilot := *s.CurrentAutopilot()
	a := *cmd.Action
	_, had := pilot.Throttles[a.Stream]
	lifts := a.Kind == KindFloodOver
	enabled := pilot.Mode == ModeOn && pilot.Throttling
	nothingToLift := lifts && !had
	if !enabled || nothingToLift {
		return nil, ErrOutdated
	}
	pilot.Throttles = make(map[uint64]Throttle)
	maps.Copy(pilot.Throttles, s.CurrentAutopilot().Throttles)
	delete(pilot.Throttles, a.Stream)
	if !lifts {
		pilot.Throttles[a.Stream] = Throttle{Rate: a.Throttle.Rate, Time: cmd.Now, Free: a.Throttle.Free}
	}
	a.Time = cmd.Now
	if lifts || !had { // adjustments would push all other actions out of the list
		pilot.remember(a)
	}
	next := *s
	next.Autopilot = &pilot
	return &next, nil
}
