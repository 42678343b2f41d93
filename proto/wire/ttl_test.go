package wire

import (
	"strings"
	"testing"
)

func TestTTL(t *testing.T) {
	for value, want := range map[string]int64{"1": 1, "60000": 60_000, "": 0, "0": 0, "-1": 0, "1h": 0, "1.5": 0, strings.Repeat("9", 30): maxTTL} {
		var b Builder
		b.Reset(nil, MaxBatch)
		if err := b.Append("a", nil, []byte("v"), []Header{{Name: []byte("other")}, {Name: []byte(TTLHeader), Value: []byte(value)}}, newYear); err != nil {
			t.Fatal(err)
		}
		h, err := ParseBatch(b.Finish(0, false))
		if err != nil {
			t.Fatal(err)
		}
		raw, _ := h.Raw(nil)
		if err := h.Check(raw); err != nil || !h.Headers() || !MayExpire(raw) {
			t.Errorf("%q: %v, headers %t", value, err, h.Headers())
		}
		it, r := h.Iterate(raw), Record{}
		it.Next(&r)
		if r.TTL() != want || r.Expired(newYear, newYear+want) != (want > 0) || r.Expired(newYear, newYear+want-1) {
			t.Errorf("%q lives for %d ms, want %d", value, r.TTL(), want)
		}
	}
}

// A Selector leaves out what has expired, from compressed and mixed batches too, and does not change other batches.
func TestSelectorLeavesOutExpired(t *testing.T) {
	for _, zstd := range []bool{false, true} {
		run := Run{Base: 7, Epoch: 1, Time: newYear}
		for _, ttls := range [][]string{{"", "10", "20"}, {"", ""}, {"10", "10"}} {
			var b Builder
			b.Reset(nil, MaxBatch)
			for _, ttl := range ttls {
				var headers []Header
				if ttl != "" {
					headers = []Header{{Name: []byte(TTLHeader), Value: []byte(ttl)}}
				}
				if err := b.Append("a", nil, []byte(strings.Repeat(ttl+".", 50)), headers, newYear); err != nil {
					t.Fatal(err)
				}
			}
			run.Batches = append(run.Batches, b.Finish(0, zstd)...)
		}
		for now, want := range map[int64]uint64{0: 7, newYear + 9: 7, newYear + 10: 4, newYear + 20: 3} {
			s := Selector{From: 0, To: 100, Limit: 1 << 20, Now: now}
			if _, end, err := s.AppendRun(nil, run); err != nil || end != 14 || s.Records != want {
				t.Errorf("zstd %t, at %d: %d records up to %d, %v; want %d", zstd, now, s.Records, end, err, want)
			}
		}
	}
}
