package forecast

import (
	"math"
	"time"
)

// Ahead is how many slots Disk and Reader look ahead: a week. After the first day they assume that the rates of the last week repeat.
const Ahead = week

// Never is the time of an event that does not happen within Ahead.
const Never = time.Duration(math.MaxInt64)

// Disk is what fills a disk, and what is deleted from it.
type Disk struct {
	Free   float64   // bytes that may still be used
	In     *Forecast // bytes a second, of all streams together
	Stored []Stored
}

// Stored is one stream, or the sum of several, on a disk.
type Stored struct {
	Name     string
	Share    float64            // its part of the bytes that are stored
	Rate     *Forecast          // gives Share its course over the day; may be nil
	Bytes    float64            // it has now
	MaxBytes float64            // retention deletes its oldest bytes beyond that; 0: never
	MaxAge   time.Duration      // retention deletes bytes that are older; 0: never
	Leaves   [Ahead + 1]float64 // which of the present bytes retention deletes in each slot because of their age. The last are those that stay.
}

// Add adds a stream with the same MaxAge to a sum.
func (s *Stored) Add(other *Stored) {
	s.Share += other.Share
	s.Bytes += other.Bytes
	s.MaxBytes += other.MaxBytes
	for i, v := range other.Leaves {
		s.Leaves[i] += v
	}
}

// Full says when a disk is full. Each time is Never if that does not happen within a week.
type Full struct {
	Likely        time.Duration
	Early, Latest time.Duration // it happens between them with a probability of 80%
	Alarm         time.Duration // the time that warnings use: 70% of the courses are later
	Stream        string        // grows most until then, or within a day; empty if none grows
	Free          [Horizon]float64
}

// Full simulates the disk.
func (d *Disk) Full() Full {
	var f Full
	f.Likely, f.Stream = d.run(.5, &f.Free)
	f.Early, _ = d.run(.9, nil)
	f.Alarm, _ = d.run(.7, nil)
	f.Latest, _ = d.run(.1, nil)
	f.Early, f.Latest = min(f.Early, f.Likely), max(f.Latest, f.Likely)
	return f
}

// run simulates one course. More than the part q of all courses store less than this one.
func (d *Disk) run(q float64, free *[Horizon]float64) (full time.Duration, stream string) {
	type state struct{ in, aged, gone float64 }
	now := make([]state, len(d.Stored))
	came := make([][]float64, len(d.Stored)) // what each stream has stored until the end of each slot
	before, over := d.Free, 0.0
	grown := func() (name string) {
		most := 0.0
		for i := range now {
			if g := now[i].in - now[i].gone; g > most {
				most, name = g, d.Stored[i].Name
			}
		}
		return name
	}
	parts := make([]float64, len(d.Stored))
	for k := range Ahead {
		in := d.In.At(k) * Slot.Seconds()
		if q != .5 {
			o := d.In.Over(k, q) * Slot.Seconds()
			in, over = in+o-over, o
		}
		total := 0.0
		for i := range d.Stored {
			s := &d.Stored[i]
			parts[i] = s.Share
			if s.Rate != nil && k < Horizon {
				parts[i] = s.Rate.Mean[k] / max(d.In.Mean[k], 1e-9)
			}
			total += parts[i]
		}
		left := d.Free
		for i := range d.Stored {
			s, st := &d.Stored[i], &now[i]
			if total > 0 {
				st.in += in * parts[i] / total
			}
			if s.MaxAge > 0 {
				st.aged += s.Leaves[k]
				came[i] = append(came[i], st.in)
				if old := k - int(s.MaxAge/Slot) - 1; old >= 0 {
					st.gone = max(st.gone, s.Bytes+came[i][old])
				}
			}
			if s.MaxBytes > 0 {
				st.gone = max(st.gone, s.Bytes+st.in-s.MaxBytes)
			}
			st.gone = max(st.gone, st.aged)
			left -= st.in - st.gone
		}
		if free != nil && k < Horizon {
			free[k] = left
		}
		if left <= 0 && full == 0 {
			full = time.Duration((float64(k) + before/max(before-left, 1e-9)) * float64(Slot))
			full, stream = max(full, 1), grown()
		}
		if full != 0 && (free == nil || k >= Horizon) {
			return full, stream
		}
		if k == Horizon-1 {
			stream = grown()
		}
		before = left
	}
	if full == 0 {
		full = Never
	}
	return full, stream
}
