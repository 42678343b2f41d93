package timeindex

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"
)

// model is a log with a timestamp for each offset; Empty if the record is removed.
type model struct {
	times []int64
	read  int64
}

func (m *model) Measure(from, limit uint64) (Span, error) {
	s := Span{Start: from, End: from, Newest: Empty}
	for ; s.End < limit && s.Bytes < SpanBytes; s.End++ {
		if ms := m.times[s.End]; ms != Empty {
			s.Newest, s.Bytes = max(s.Newest, ms), s.Bytes+SpanBytes/4
		}
	}
	m.read += s.Bytes
	return s, nil
}

func (m *model) end() uint64 { return uint64(len(m.times)) }

func (m *model) first(from, limit uint64, ms int64) int {
	if i := slices.IndexFunc(m.times[from:limit], func(has int64) bool { return has >= ms }); i >= 0 {
		return int(from) + i
	}
	return -1
}

// check compares a search with one that reads everything, and returns how many bytes it has read.
func (m *model) check(t *testing.T, x *Index, from uint64, ms int64) int64 {
	t.Helper()
	got, before := -1, m.read
	err := x.Search(t.Context(), m, from, m.end(), ms, func(s Span) (bool, error) {
		got = m.first(s.Start, s.End, ms)
		return got >= 0, nil
	})
	if want := m.first(from, m.end(), ms); err != nil || got != want {
		t.Fatalf("time %d from offset %d: %d, %v; want %d", ms, from, got, err, want)
	}
	return m.read - before
}

func TestSearchAgainstModel(t *testing.T) {
	for seed := range uint64(50) {
		r, m, x, start := rand.New(rand.NewPCG(seed, 0)), &model{times: []int64{0}}, new(Index), uint64(0)
		for range 1000 {
			switch at := r.Uint64N(m.end()); r.IntN(6) {
			case 0, 1:
				for range r.IntN(6) {
					m.times = append(m.times, int64(m.end())+r.Int64N(1<<r.IntN(10))-r.Int64N(100))
				}
			case 2:
				m.times[at] = Empty
			case 3:
				start = max(start, at/4)
				x.Trim(start)
			case 4:
				if newest, _ := x.Cover(t.Context(), m, at, m.end()); newest < slices.Max(m.times[at:]) {
					t.Fatalf("seed %d: %d is no upper bound", seed, newest)
				}
			case 5:
				if b := x.Unsaved(1); b != nil {
					if x = new(Index); x.Load(b, 2, m.end()) || !x.Load(b, 1, m.end()) {
						t.Fatalf("seed %d: the index must load, and only in its generation", seed)
					}
				}
			}
			m.check(t, x, start+r.Uint64N(m.end()-start)*r.Uint64N(2), r.Int64N(int64(m.end())+100))
		}
	}
}

func TestLargeLog(t *testing.T) {
	m, x := new(model), new(Index)
	for i := range int64(400_000) { // 100 GB
		m.times = append(m.times, i)
	}
	m.times[5] = 1 << 40
	if _, err := x.Cover(t.Context(), m, 0, m.end()); err != nil || len(x.spans) > maxSpans {
		t.Fatal(len(x.spans), err)
	}
	m.times[5] = Empty
	for ms := int64(500_000); ms > 0; ms -= 33_333 {
		if read := m.check(t, x, 0, ms); read > 20*SpanBytes {
			t.Errorf("time %d: %d bytes were read", ms, read)
		}
	}
	if new(Index).Load(x.Unsaved(0), 0, m.end()-1) {
		t.Error("the index of a longer log is loaded")
	}
}

func FuzzLoad(f *testing.F) {
	f.Add((&Index{spans: []Span{{0, 4, 7, 9}, {6, 8, -1, 0}}, unsaved: SpanBytes}).Unsaved(1))
	f.Fuzz(func(t *testing.T, b []byte) {
		if x := (&Index{unsaved: 1 << 60}); x.Load(b, 1, 1<<40) && !bytes.Equal(x.Unsaved(1), b) {
			t.Fatal("the index is encoded differently")
		}
	})
}
