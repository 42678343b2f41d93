package examine

import (
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func mustParseIf(t *testing.T, values ...string) (all []*adminv1.Assumption) {
	t.Helper()
	for _, value := range values {
		a, err := parseIf(value)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, a)
	}
	return all
}

func TestShowForecast(t *testing.T) {
	now := time.Date(2030, 1, 2, 3, 0, 0, 0, time.Local)
	in := func(hours float64) *timestamppb.Timestamp {
		return timestamppb.New(now.Add(time.Duration(hours * float64(time.Hour))))
	}
	learned := &adminv1.RateForecast{StartTime: in(0), Sure: true, Compared: 112, Error: .12, Basis: adminv1.ForecastBasis_FORECAST_BASIS_LEARNED}
	for h := range 48 {
		learned.Mean = append(learned.Mean, (6<<20)*(1+math.Sin(float64(h)/24*math.Pi)))
	}
	present := &adminv1.RateForecast{StartTime: in(0), Mean: slices.Repeat([]float64{1 << 20}, 48), Basis: adminv1.ForecastBasis_FORECAST_BASIS_PRESENT_RATE}
	mail := &adminv1.ConsumerForecast{Stream: "orders", Consumer: "mail", LeftRecords: 1234567, Speed: 20, LosesTime: in(72), EarlyTime: in(40)}
	r := &adminv1.GetClusterForecastResponse{Time: in(0), Horizon: durationpb.New(aWeek), FirstLoss: mail, NeededSpeed: 310,
		MajorityLoss: &adminv1.MajorityLoss{Stream: "orders", Partition: 2, Time: in(18), EarlyTime: in(15.5), LateTime: in(31), Nodes: []uint64{2, 1}, Others: 3},
		Fixes:        []*adminv1.Fix{{Assumptions: mustParseIf(t, "add-disk=1:120GiB", "add-disk=2:700MiB")}, {Assumptions: mustParseIf(t, "add-nodes=2")}, {Assumptions: mustParseIf(t, "keep=orders:30h")}},
		Nodes: []*adminv1.NodeOutlook{
			{Peak: &adminv1.Peak{Rate: 12 << 20, High: 15 << 20, Proven: 9 << 20}, Forecast: &adminv1.Forecast{Node: 1, Stored: learned,
				Disk:      &adminv1.DiskForecast{FullTime: in(18), EarlyTime: in(15.5), LateTime: in(31), Stream: "orders"},
				Consumers: []*adminv1.ConsumerForecast{{Stream: "orders", Consumer: "billing", LeftRecords: 1234567, Speed: 2500, CaughtUpTime: in(1.6)}, mail}}},
			{Peak: &adminv1.Peak{Rate: 1 << 20, Proven: 1 << 20, Fits: true}, Forecast: &adminv1.Forecast{Node: 2, Stored: present,
				Disk: &adminv1.DiskForecast{FullTime: in(.2), EarlyTime: in(.1), LateTime: in(1.25), Stream: "clicks"},
				Consumers: []*adminv1.ConsumerForecast{{Stream: "clicks", Consumer: "billing", LeftRecords: 1000, Speed: 100, CaughtUpTime: in(.5)},
					{Stream: "clicks", Consumer: "search", LeftRecords: 900, Speed: 30, CaughtUpTime: in(.0125)}}}},
			{Unknown: true, Forecast: &adminv1.Forecast{Node: 3, Stored: &adminv1.RateForecast{Reason: "the node has not measured its rates for five minutes yet", AnswerTime: in(.05)}}},
		}}
	all := toForecastJSON(r)
	if one := all[0]; one.Majority == nil || all[1].Majority != nil || len(one.Fixes) != 3 || one.Consumers[0].First || one.Consumers[1].Needed != 310 || all[1].Basis != "present rate" {
		t.Errorf("as JSON: %+v", all)
	}
	if notes := unevenLoadNotes(r.Nodes); len(notes) != 1 || !strings.HasPrefix(notes[0], "Node 1 will store 6.0 times as much") {
		t.Errorf("of the spread it says %q", notes)
	}
	clitest.Golden(t, "forecast.txt", printed(func(a *cli.App) {
		showForecast(a, r, nil, now)

		r.FirstLoss, r.Fixes, r.Horizon, r.Nodes[0].Peak.Fits, r.Nodes[0].Forecast.Consumers = nil, nil, durationpb.New(2*aWeek), true, nil
		r.Nodes[0].Forecast.Disk, r.Nodes[1].Forecast.Disk = &adminv1.DiskForecast{EarlyTime: in(200)}, new(adminv1.DiskForecast)
		r.Nodes[1].Forecast.Consumers = nil
		r.Nodes[1].Added, r.Nodes[2].Unknown, r.Nodes[2].Lost = true, false, true
		r.MajorityLoss = &adminv1.MajorityLoss{EarlyTime: in(200), Nodes: []uint64{3, 1}}
		showForecast(a, r, mustParseIf(t, "lose-node=3", "add-nodes=1", "traffic=1.5", "keep=orders:2x"), now)
	}))
}

// What the command prints as a value of --if, it also takes.
func TestIfValues(t *testing.T) {
	values := []string{"lose-node=3", "add-nodes=2", "traffic=0.5x", "keep=orders:2x", "keep=orders:36h", "max-bytes=orders:10GiB", "tier-bytes=orders:500MiB", "add-disk=2:1500MiB"}
	if got, _ := ifTexts(mustParseIf(t, values...)); !slices.Equal(got, values) {
		t.Errorf("%v", got)
	}
	for value, want := range map[string]string{"fire": "is not known: write lose-node=3", "traffic": "a value is missing", "traffic=0x": `"0" is not above 0`,
		"keep=orders:1GiB": "as max-bytes=orders:1GiB", "max-bytes=orders": "a value is missing", "max-bytes=orders:0": "not above 0",
		"keep=orders": "write it as keep=orders:2x", "keep=orders:2": "has no unit", "lose-node=one": "not a whole number", "add-disk=2:lots": "not a number of bytes"} {
		if _, err := parseIf(value); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", value, err, want)
		}
	}
}
