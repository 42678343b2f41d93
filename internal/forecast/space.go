package forecast

import (
	"cmp"
	"math"
	"sort"
	"time"
)

// Ahead is how many slots a simulation looks ahead by default: a week. After the first day it assumes that the rates of
// the last week repeat.
const Ahead = week

// Never is the time of an event that does not happen within the time that a simulation looks ahead.
const Never = time.Duration(math.MaxInt64)

// A course is one scenario of future traffic. These are the courses that a simulation follows, each as a quantile: the
// fraction of all courses that store less.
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

// Share is a part of a rate.
type Share struct {
	Usual float64
	Day   []float64 `json:",omitempty"` // replaces Usual in each slot of the first day; may be nil
}

// At returns the part in slot h.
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

// Divide splits the rate of in into shares, in proportion to weights. own has one entry for each weight: its own
// forecast, or nil. With such a forecast, the share varies over the first day.
func Divide(in *Forecast, weights []float64, own []*Forecast) []Share {
	sum := 0.0
	courses := false
	for i, w := range weights {
		sum += w
		courses = courses || own[i] != nil
	}
	shares := make([]Share, len(weights))
	for i, w := range weights {
		shares[i].Usual = w / cmp.Or(sum, 1)
	}
	for h := 0; courses && h < Horizon; h++ {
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
	Alarm         time.Duration // the time that warnings use: 70% of the courses are later
	Stream        string        // grows most until then, or within a day; empty if none grows
}

// Full simulates the disk.
func (s *Space) Full() Full {
	c := s.course(likely)
	f := Full{Likely: c.full(), Early: s.course(fast).full(), Alarm: s.course(alarm).full(), Latest: s.course(slow).full()}
	f.Early = min(f.Early, f.Likely)
	f.Latest = max(f.Latest, f.Likely)
	f.Stream = c.grownMost(Horizon * Slot)
	if f.Likely != Never {
		f.Stream = c.grownMost(f.Likely)
	}
	return f
}

// Lacks returns by how many bytes Free is too small in the expected course. It is 0 if the disk is never full.
func (s *Space) Lacks() (bytes float64) {
	c := s.course(likely)
	for t := c.next(0); t <= c.within; t = c.next(t) {
		bytes = max(bytes, c.grown(t)-s.Free)
	}
	return bytes
}

// course is one way in which a Space may fill.
type course struct {
	free   float64
	within time.Duration
	logs   []growing
}

// growing is a Log in one course. Its slices are prefix sums of bytes: element i is the sum before slot i, or before
// Held[i].
type growing struct {
	*Log
	all  []float64 // of In
	day  []float64 // of the log's own share, while Share.Day lasts
	held []float64 // of Held
}

func (s *Space) course(q float64) *course {
	c := &course{free: s.Free, within: cmp.Or(s.Within, Ahead*Slot)}
	sums := make(map[*Forecast][]float64)
	for i := range s.Logs {
		l := &s.Logs[i]
		if l.Share.Usual == 0 && l.Share.Day == nil && l.MaxAge == 0 && l.MaxBytes == 0 {
			continue
		}
		if sums[l.In] == nil {
			sums[l.In] = sumsOf(int(c.within/Slot)+1, func(h int) float64 {
				return l.In.rateAtQuantile(h, q) * Slot.Seconds()
			})
		}
		all := sums[l.In]
		c.logs = append(c.logs, growing{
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

// came returns the bytes that arrive from now until t.
func (g *growing) came(t time.Duration) float64 {
	if t <= 0 {
		return 0
	}
	h := int(t / Slot)
	own := min(h, len(g.day)-1)
	return g.day[own] + (g.all[h]-g.all[own])*g.Share.Usual + (g.all[h+1]-g.all[h])*g.Share.At(h)*float64(t%Slot)/float64(Slot)
}

// grown returns by how many bytes the log has grown at t.
func (g *growing) grown(t time.Duration) float64 {
	had := g.held[len(g.Held)]
	came := g.came(t)
	gone := 0.0
	if g.MaxAge > 0 {
		gone = g.held[sort.Search(len(g.Held), func(i int) bool { return g.Held[i].Age+t <= g.MaxAge })]
		if old := t - g.MaxAge; old > 0 { // a segment ends when it is full, or when its first byte is too old
			gone += max(g.came(old)-g.Segment, g.came(old-g.MaxAge))
		}
	}
	if g.MaxBytes > 0 {
		return min(came-gone, g.MaxBytes+g.Segment-had)
	}
	return came - gone
}

func (c *course) grown(t time.Duration) (bytes float64) {
	for i := range c.logs {
		bytes += c.logs[i].grown(t)
	}
	return bytes
}

// next returns the time after t at which the simulation looks at the disk: each minute at first, then about Ahead times.
func (c *course) next(t time.Duration) time.Duration {
	if t < Slot {
		return t + time.Minute
	}
	return t + max(c.within/Ahead/Slot, 1)*Slot
}

// full returns the first second at which the logs have used up the free bytes.
func (c *course) full() time.Duration {
	for from, to := time.Duration(0), c.next(0); to <= c.within; from, to = to, c.next(to) {
		if c.grown(to) > c.free {
			at := func(i int) time.Duration { return from + time.Duration(i+1)*time.Second }
			return at(sort.Search(int((to-from)/time.Second), func(i int) bool { return c.grown(at(i)) > c.free }))
		}
	}
	return Never
}

// grownMost returns the name whose logs have grown most at t.
func (c *course) grownMost(t time.Duration) (name string) {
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
