package main

import (
	"encoding/json"
	"math"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func TestShowForecast(t *testing.T) {
	now := time.Date(2030, 1, 2, 3, 0, 0, 0, time.Local)
	in := func(hours float64) *timestamppb.Timestamp {
		return timestamppb.New(now.Add(time.Duration(hours * float64(time.Hour))))
	}
	course := func(top float64) *adminv1.RateForecast {
		r := &adminv1.RateForecast{StartTime: in(0), Sure: true, Compared: 112, Error: .12, YesterdayError: .2, Highest: top}
		for h := range 48 {
			v := top * (1 + math.Sin(float64(h)/24*math.Pi)) / 2
			r.Mean, r.Low, r.High = append(r.Mean, v), append(r.Low, v*.8), append(r.High, v*1.3)
		}
		return r
	}
	unsure := course(1 << 20)
	unsure.Sure, unsure.Compared = false, 0
	var all []forecastJSON
	for _, f := range []*adminv1.Forecast{
		{Node: 1, Stored: course(12 << 20), Disk: &adminv1.DiskForecast{FullTime: in(18), EarlyTime: in(15.5), LateTime: in(31), Stream: "orders", FreeBytes: 1 << 30},
			Consumers: []*adminv1.ConsumerForecast{{Stream: "orders", Consumer: "billing", LeftRecords: 1234567, Speed: 2500, CaughtUpTime: in(1.6)},
				{Stream: "orders", Consumer: "mail", LeftRecords: 1234567, LosesTime: in(72)}}},
		{Node: 2, Stored: unsure, Disk: &adminv1.DiskForecast{FreeBytes: 1 << 30}},
		{Node: 3, Stored: &adminv1.RateForecast{Reason: "the node has not seen a whole day yet", AnswerTime: in(20)}},
	} {
		all = append(all, toForecastJSON(f))
	}
	golden(t, "forecast.txt", printed(func(a *app) { a.showForecasts(all, now) }))
}

// A new node says from when it will answer.
func TestForecastOfANewNode(t *testing.T) {
	c := newCLI(t, startNode(t, t.TempDir(), false))
	if out := c.ok("forecast"); !strings.HasPrefix(out, "Node 1 has no forecast: the node has") {
		t.Errorf("it says %q", out)
	}
	var all []forecastJSON
	if err := json.Unmarshal([]byte(c.ok("forecast", "-o", "json")), &all); err != nil || len(all) != 1 || all[0].Reason == "" || all[0].Disk != nil {
		t.Errorf("%v: %+v", err, all)
	}
}
