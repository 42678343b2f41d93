package outlook

import (
	"cmp"
	"math"
	"slices"
	"sort"

	"github.com/tidewire/tidewire/forecast"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// consumer is the forecast of a consumer, and the reader that was simulated for it.
type consumer struct {
	*adminv1.ConsumerForecast
	reader forecast.Reader
}

// consumers says which consumers catch up, and which lose records.
func (r *Report) consumers(a *assumed) (all []consumer) {
	for i := range r.Streams {
		s := &r.Streams[i]
		for _, one := range s.Readers {
			sim := one.Reader
			limits := a.limits(s.Name, Limits{MaxAge: sim.MaxAge, MaxBytes: sim.MaxLeft})
			if slices.ContainsFunc(a.keep[s.Name], func(k *adminv1.KeepAssumption) bool { return k.MaxBytes > 0 }) {
				limits.MaxBytes = cmp.Or(a.limits(s.Name, s.Replicas[0].Limits).MaxBytes*s.LeftPerByte, sim.MaxLeft) // 0 from an older version
			}
			sim.In, sim.Scale, sim.Past, sim.MaxAge, sim.MaxLeft = s.In, sim.Scale*a.traffic, nil, limits.MaxAge, limits.MaxBytes
			for _, v := range one.Past {
				sim.Past = append(sim.Past, v/a.traffic) // Scale applies to the past too, which no assumption changes
			}
			expected := sim.Outcome(.5)
			early, late := sim.Range()
			all = append(all, consumer{&adminv1.ConsumerForecast{Stream: s.Name, Consumer: one.Consumer, LeftRecords: uint64(sim.Left), Speed: sim.Speed,
				CaughtUpTime: after(r.Time, expected.CaughtUp), LosesTime: after(r.Time, expected.Loses), EarlyTime: after(r.Time, early),
				LateTime: after(r.Time, late), Basis: s.Basis, Warns: one.Warns}, sim})
		}
	}
	return all
}

// losesBefore reports whether c loses records before other, which may be nil.
func (c *consumer) losesBefore(other *consumer) bool {
	switch {
	case c.EarlyTime == nil || other == nil:
		return c.EarlyTime != nil
	case c.LosesTime == nil && other.LosesTime == nil:
		return c.EarlyTime.AsTime().Before(other.EarlyTime.AsTime())
	}
	return other.LosesTime == nil || c.LosesTime != nil && c.LosesTime.AsTime().Before(other.LosesTime.AsTime())
}

// neededSpeed returns the lowest speed at which the consumer is expected to lose no records, to about 1%. It is 0 if there is none.
func (c *consumer) neededSpeed() float64 {
	const steps = 2800 // up to a billion records a second
	speed := func(i int) float64 { return math.Pow(1.01, float64(i)) / 1000 }
	i := sort.Search(steps, func(i int) bool {
		r := c.reader
		r.Speed = speed(i)
		return r.Outcome(.5).Loses == forecast.Never
	})
	if i == steps || c.reader.MaxAge > 0 && c.reader.OldestAge >= c.reader.MaxAge {
		return 0
	}
	return speed(i)
}
