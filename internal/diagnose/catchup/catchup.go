// Package catchup joins the forecasts of a consumer's streams, for why and for the forecast command. The nodes make those
// forecasts in broker/internal/observe/outlook.
package catchup

import (
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Forecasts has a forecast for each consumer and stream with lag.
type Forecasts []*adminv1.ConsumerForecast

// Of combines the forecasts of a consumer in some streams, and returns nil if there are none. The consumer has caught
// up when it has caught up in all streams. The other times, Stream, Basis and Warns come from the stream that loses
// records first.
func (all Forecasts) Of(consumer string, streams ...string) (combined *adminv1.ConsumerForecast) {
	for _, f := range all {
		if f.Consumer != consumer || !slices.Contains(streams, f.Stream) {
			continue
		}
		if combined == nil {
			combined = proto.CloneOf(f)
			continue
		}
		left := combined.LeftRecords + f.LeftRecords
		speed := combined.Speed + f.Speed
		caughtUp := combined.CaughtUpTime
		atMost := combined.LeftAtMost || f.LeftAtMost
		if before(caughtUp, f.CaughtUpTime) {
			caughtUp = f.CaughtUpTime
		}
		if LosesBefore(f, combined) {
			combined = proto.CloneOf(f)
		}
		combined.LeftRecords = left
		combined.Speed = speed
		combined.CaughtUpTime = caughtUp
		combined.LeftAtMost = atMost
	}
	return combined
}

// LosesBefore reports whether a loses records before b, which may be nil. If neither is expected to lose any, it
// compares their EarlyTime.
func LosesBefore(a, b *adminv1.ConsumerForecast) bool {
	if a.LosesTime == nil && b.GetLosesTime() == nil {
		return before(a.EarlyTime, b.GetEarlyTime())
	}
	return before(a.LosesTime, b.GetLosesTime())
}

// before compares two times, of which nil means never.
func before(a, b *timestamppb.Timestamp) bool {
	return a != nil && (b == nil || a.AsTime().Before(b.AsTime()))
}
