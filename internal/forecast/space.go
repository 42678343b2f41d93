package forecast

import (
	"cmp"
	"math"
	"sort"
	"time"
)

// This file simulates how a disk fills: logs grow at their forecast rates, and retention deletes their oldest bytes.
// Time advances in slots of half an hour (Slot), numbered from now.

// Ahead is how many slots a simulation looks ahead by default: a week. After the first day it assumes that the rates of
// the last week repeat.
const Ahead = week

// Never is the time of an event that does not happen within the time that a simulation looks ahead.
const Never = time.Duration(math.MaxInt64)

// A simulation follows several scenarios of future traffic. Each is named by its quantile: the probability that the
// real traffic is lower.
const (
	slow   = .1
	likely = .5
	alarm  = .7
	fast   = .9
)

// Space describes a disk for a simulation: its free space, and the logs that fill it.
type Space struct {
	Free   float64 // bytes that may still be used; below 0 if the disk is full
	Logs   []Log
	Within time.Duration // how far the simulation looks ahead; default Ahead slots
}

// Log is data that grows at one end, and that retention deletes at the other.
type Log struct {
	Name     string    // several logs may have the same
	In       *Forecast // bytes a second, of which the log gets Share
	Share    Share
	Held     []Aged        // what it has now, oldest first
	MaxBytes float64       // retention deletes its oldest bytes beyond that; 0: never
	MaxAge   time.Duration // retention deletes bytes that are older; 0: never
	Segment  float64       // retention deletes whole segments of up to so many bytes, so up to one more stays
}

// Aged is bytes that retention deletes together.
type Aged struct {
	Age   time.Duration // of the newest
	Bytes float64
}

// Share is the fraction of a rate that one log gets.
type Share struct {
	Usual float64   // the fraction in all slots that Day does not cover
	Day   []float64 `json:",omitempty"` // replaces Usual in each slot of the first day; may be nil
}

// At returns the fraction in slot h.
func (s Share) At(h int) float64 {
	if h < len(s.Day) {
		return s.Day[h]
	}
	return s.Usual
}

// Times returns the share multiplied by a factor.
func (s Share) Times(factor float64) Share {
	out := Share{Usual: s.Usual * factor}
	for _, v := range s.Day {
		out.Day = append(out.Day, v*factor)
	}
	return out
}

// Divide splits a forecast rate into one share for each weight, in proportion to the weights. own[i] is a separate
// forecast for part i, or nil. If there is any, the shares follow these forecasts over the first day.
func Divide(in *Forecast, weights []float64, own []*Forecast) []Share {
	sum := 0.0
	anyOwn := false
	for i, w := range weights {
		sum += w
		anyOwn = anyOwn || own[i] != nil
	}
	shares := make([]Share, len(weights))
	for i, w := range weights {
		shares[i].Usual = w / cmp.Or(sum, 1)
	}
	for h := 0; anyOwn && h < Horizon; h++ {
		part := func(i int) float64 {
			if own[i] == nil {
				return shares[i].Usual
			}
			return own[i].Mean[h] / max(in.Mean[h], 1e-9)
		}
		total := 0.0
		for i := range shares {
			total += part(i)
		}
		for i := range shares {
			if own[i] != nil || weights[i] > 0 {
				shares[i].Day = append(shares[i].Day, part(i)/cmp.Or(total, 1))
			}
		}
	}
	return shares
}

// Full says when a disk is full. Each time is Never if that does not happen.
type Full struct {
	Likely        time.Duration
	Early, Latest time.Duration // it happens between them with a probability of 80%
	Alarm         time.Duration // the time that warnings use: 70% of the scenarios are later
	Stream        string        // the Log.Name that grows most until Likely, or else within a day; empty if none grows
}

// Full simulates the disk.
func (s *Space) Full() Full {
	c := s.scenario(likely)
	f := Full{
		Likely: c.full(),
		Early:  s.scenario(fast).full(),
		Alarm:  s.scenario(alarm).full(),
		Latest: s.scenario(slow).full(),
	}
	f.Early = min(f.Early, f.Likely)
	f.Latest = max(f.Latest, f.Likely)
	f.Stream = c.grownMost(Horizon * Slot)
	if f.Likely != Never {
		f.Stream = c.grownMost(f.Likely)
	}
	return f
}

// Lacks returns how many more free bytes the disk needs in the expected scenario. It is 0 if the disk is never full.
func (s *Space) Lacks() (bytes float64) {
	c := s.scenario(likely)
	for t := c.next(0); t <= c.within; t = c.next(t) {
		bytes = max(bytes, c.grown(t)-s.Free)
	}
	return bytes
}

// scenario is one way in which a Space may fill.
type scenario struct {
	free   float64
	within time.Duration
	logs   []logGrowth
}

// logGrowth is a Log in one scenario. Its slices are prefix sums of bytes: element i is the sum before slot i, or before
// Held[i].
type logGrowth struct {
	*Log
	all  []float64 // of In
	day  []float64 // of the log's own share, while Share.Day lasts
	held []float64 // of Held
}

// scenario returns the scenario in which the traffic is at the quantile q.
func (s *Space) scenario(q float64) *scenario {
	c := &scenario{free: s.Free, within: cmp.Or(s.Within, Ahead*Slot)}
	sums := make(map[*Forecast][]float64)
	for i := range s.Logs {
		l := &s.Logs[i]
		grows := l.Share.Usual != 0 || l.Share.Day != nil
		shrinks := l.MaxAge != 0 || l.MaxBytes != 0
		// A log of constant size does not change the free space.
		if !grows && !shrinks {
			continue
		}
		if sums[l.In] == nil {
			sums[l.In] = sumsOf(int(c.within/Slot)+1, func(h int) float64 {
				return l.In.rateAtQuantile(h, q) * Slot.Seconds()
			})
		}
		all := sums[l.In]
		c.logs = append(c.logs, logGrowth{
			Log: l,
			all: all,
			day: sumsOf(min(len(l.Share.Day), len(all)-1), func(h int) float64 {
				return (all[h+1] - all[h]) * l.Share.Day[h]
			}),
			held: sumsOf(len(l.Held), func(i int) float64 { return l.Held[i].Bytes }),
		})
	}
	return c
}

// sumsOf returns the n+1 prefix sums of n values. A sum never falls below an earlier one.
func sumsOf(n int, value func(int) float64) []float64 {
	sums := make([]float64, n+1)
	sum := 0.0
	for i := range n {
		sum += value(i)
		sums[i+1] = max(sum, sums[i])
	}
	return sums
}

// arrivedBy returns the bytes that arrive from now until t.
func (g *logGrowth) arrivedBy(t time.Duration) float64 {
	if t <= 0 {
		return 0
	}
	h := int(t / Slot)
	daySlots := min(h, len(g.day)-1) // the complete slots that Share.Day covers
	inDay := g.day[daySlots]
	afterDay := (g.all[h] - g.all[daySlots]) * g.Share.Usual
	inLastSlot := (g.all[h+1] - g.all[h]) * g.Share.At(h) * float64(t%Slot) / float64(Slot)
	return inDay + afterDay + inLastSlot
}

// grown returns by how many bytes the log has grown at t.
func (g *logGrowth) grown(t time.Duration) float64 {
	had := g.held[len(g.Held)]
	arrived := g.arrivedBy(t)
	deleted := 0.0
	// Retention deletes the bytes of Held that are too old at t. After MaxAge, it also deletes bytes that arrive from
	// now on.
	if g.MaxAge > 0 {
		firstKept := sort.Search(len(g.Held), func(i int) bool { return g.Held[i].Age+t <= g.MaxAge })
		deleted = g.held[firstKept]
		if old := t - g.MaxAge; old > 0 { // a segment ends when it is full, or when its first byte is too old
			deleted += max(g.arrivedBy(old)-g.Segment, g.arrivedBy(old-g.MaxAge))
		}
	}
	// The size limit caps the log at MaxBytes and one more segment.
	if g.MaxBytes > 0 {
		return min(arrived-deleted, g.MaxBytes+g.Segment-had)
	}
	return arrived - deleted
}

func (c *scenario) grown(t time.Duration) (bytes float64) {
	for i := range c.logs {
		bytes += c.logs[i].grown(t)
	}
	return bytes
}

// next returns the time after t at which the simulation checks the disk. It checks each minute in the first slot, and
// about Ahead times after that.
func (c *scenario) next(t time.Duration) time.Duration {
	if t < Slot {
		return t + time.Minute
	}
	return t + max(c.within/Ahead/Slot, 1)*Slot
}

// full returns the first second at which the logs have used up the free bytes.
func (c *scenario) full() time.Duration {
	for from, to := time.Duration(0), c.next(0); to <= c.within; from, to = to, c.next(to) {
		// The disk fills within this interval. A binary search finds the second.
		if c.grown(to) > c.free {
			at := func(i int) time.Duration { return from + time.Duration(i+1)*time.Second }
			return at(sort.Search(int((to-from)/time.Second), func(i int) bool { return c.grown(at(i)) > c.free }))
		}
	}
	return Never
}

// grownMost returns the name whose logs have grown most at t.
func (c *scenario) grownMost(t time.Duration) (name string) {
	grown := make(map[string]float64)
	most := 0.0
	for i := range c.logs {
		grown[c.logs[i].Name] += c.logs[i].grown(min(t, c.within))
	}
	for _, l := range c.logs {
		if grown[l.Name] > most {
			name = l.Name
			most = grown[l.Name]
		}
	}
	return name
}
