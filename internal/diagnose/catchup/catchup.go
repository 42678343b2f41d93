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

// Of returns the forecast of a consumer in some streams, or nil if it has none. The consumer has caught up when it has in
// all of them. The other times, Stream, Basis and Warns are those of the stream that loses records first.
func (all Forecasts) Of(consumer string, streams ...string) (whole *adminv1.ConsumerForecast) {
	for _, f := range all {
		if f.Consumer != consumer || !slices.Contains(streams, f.Stream) {
			continue
		}
		if whole == nil {
			whole = proto.CloneOf(f)
			continue
		}
		left := whole.LeftRecords + f.LeftRecords
		speed := whole.Speed + f.Speed
		caughtUp := whole.CaughtUpTime
		atMost := whole.LeftAtMost || f.LeftAtMost
		if before(caughtUp, f.CaughtUpTime) {
			caughtUp = f.CaughtUpTime
		}
		if LosesBefore(f, whole) {
			whole = proto.CloneOf(f)
		}
		whole.LeftRecords = left
		whole.Speed = speed
		whole.CaughtUpTime = caughtUp
		whole.LeftAtMost = atMost
	}
	return whole
}

// LosesBefore reports whether a loses records before b, which may be nil. If neither is expected to, the fast course decides.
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
