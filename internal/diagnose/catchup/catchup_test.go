package catchup

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func TestOf(t *testing.T) {
	type forecast = adminv1.ConsumerForecast
	at := func(s int64) *timestamppb.Timestamp { return &timestamppb.Timestamp{Seconds: s} }
	all := Forecasts{
		{Consumer: "a", Stream: "quick", LeftRecords: 1, Speed: 10, CaughtUpTime: at(5)},
		{Consumer: "a", Stream: "slow", LeftRecords: 2, Speed: 20, CaughtUpTime: at(9), EarlyTime: at(1)},
		{Consumer: "a", Stream: "stopped", LeftRecords: 4, LosesTime: at(7), EarlyTime: at(6), Warns: true},
		{Consumer: "b", Stream: "quick", LeftRecords: 8},
	}
	for range 2 {
		for want, streams := range map[*forecast][]string{
			nil: {"other"},
			{Consumer: "a", Stream: "quick", LeftRecords: 1, Speed: 10, CaughtUpTime: at(5)}:                               {"quick"},
			{Consumer: "a", Stream: "slow", LeftRecords: 3, Speed: 30, CaughtUpTime: at(9), EarlyTime: at(1)}:              {"quick", "slow"},
			{Consumer: "a", Stream: "stopped", LeftRecords: 7, Speed: 30, LosesTime: at(7), EarlyTime: at(6), Warns: true}: {"quick", "slow", "stopped"},
		} {
			if got := all.Of("a", streams...); !proto.Equal(got, want) {
				t.Errorf("in %v: %v, want %v", streams, got, want)
			}
		}
		slices.Reverse(all)
	}
}
