package forecast

import "time"

// Disk is a Space whose streams all take their bytes from one forecast.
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

// Full simulates the disk as a Space.
func (d *Disk) Full() Full {
	s := d.space()
	f := s.Full()
	c := s.course(likely)
	for k := range f.Free {
		f.Free[k] = d.Free - c.grown(time.Duration(k+1)*Slot)
	}
	return f
}

func (d *Disk) space() *Space {
	s := &Space{Free: d.Free, Logs: make([]Log, len(d.Stored))}
	shares := make([]float64, len(d.Stored))
	rates := make([]*Forecast, len(d.Stored))
	for i := range d.Stored {
		shares[i] = d.Stored[i].Share
		rates[i] = d.Stored[i].Rate
	}
	for i, share := range Divide(d.In, shares, rates) {
		st := &d.Stored[i]
		l := Log{Name: st.Name, In: d.In, Share: share, MaxBytes: st.MaxBytes, MaxAge: st.MaxAge}
		rest := st.Bytes
		for k, bytes := range st.Leaves[:Ahead] {
			if bytes > 0 {
				l.Held = append(l.Held, Aged{st.MaxAge - time.Duration(k)*Slot, bytes})
				rest -= bytes
			}
		}
		l.Held = append(l.Held, Aged{Bytes: max(rest, 0)})
		s.Logs[i] = l
	}
	return s
}
