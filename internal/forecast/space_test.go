//go:build !race

package forecast

import (
	"testing"
	"time"
)

// oneByte is the forecast of one byte a second.
var oneByte = Present([]float64{1})

// A log of one byte a second fills a disk to the second, unless retention makes room in time.
func TestSpace(t *testing.T) {
	const days = 24 * time.Hour
	for name, x := range map[string]struct {
		space Space
		log   Log
		full  time.Duration
		lacks float64
	}{
		"no limit":              {Space{Free: 500}, Log{}, 501 * time.Second, 7*86400 - 500},
		"full now":              {Space{Free: -10}, Log{MaxBytes: 5}, time.Second, 15},
		"a short age":           {Space{Free: 500}, Log{MaxAge: 5 * time.Minute}, Never, 0},
		"one more segment":      {Space{Free: 350}, Log{MaxAge: 5 * time.Minute, Segment: 100}, 351 * time.Second, 50},
		"a segment ends by age": {Space{Free: 700}, Log{MaxAge: 5 * time.Minute, Segment: 1e9}, Never, 0},
		"a size":                {Space{Free: 500}, Log{MaxBytes: 1000, Segment: 100, Held: []Aged{{0, 400}}}, 501 * time.Second, 200},
		"old bytes go in time":  {Space{Free: 500}, Log{MaxAge: time.Hour, Held: []Aged{{55 * time.Minute, 4000}}}, Never, 0},
		"old bytes go too late": {Space{Free: 500}, Log{MaxAge: time.Hour, Held: []Aged{{50 * time.Minute, 4000}}}, 501 * time.Second, 100},
		"after a week":          {Space{Free: 10 * 86400}, Log{MaxAge: 20 * days}, Never, 0},
		"with a longer horizon": {Space{Free: 10 * 86400, Within: 21 * days}, Log{MaxAge: 20 * days}, 10*days + time.Second, 10 * 86400},
		"a share with a course": {Space{Free: 4000}, Log{Share: Share{Day: []float64{0, 2}}}, time.Hour + 401*time.Second, 7*86400 - 4000},
	} {
		x.log.In, x.log.Share.Usual = oneByte, 1
		x.space.Logs = []Log{x.log}
		if f, lacks := x.space.Full(), x.space.Lacks(); f.Likely != x.full || lacks != x.lacks || f.Early > f.Likely || f.Latest < f.Likely {
			t.Errorf("%s: full in %v (%v to %v), lacks %v; want %v, %v", name, f.Likely, f.Early, f.Latest, lacks, x.full, x.lacks)
		}
	}
}
