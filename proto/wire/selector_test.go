package wire

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// A Selector must return the same records as a simple loop over all records, up to the end that it reports.
func TestSelector(t *testing.T) { rapid.Check(t, selectorAgrees) }

func selectorAgrees(t *rapid.T) {
	subjects := []string{"a", "a.b", "c"}
	offset := rapid.Uint64Max(1<<40).Draw(t, "base")
	run := Run{Base: offset, Epoch: 3, Time: newYear}
	type sent struct {
		offset uint64
		text   string
	}
	var all []sent
	var ends []uint64 // offsets at which batches end
	for range rapid.IntRange(1, 6).Draw(t, "batches") {
		var b Builder
		b.Reset(nil, MaxBatch)
		mixed := rapid.Bool().Draw(t, "mixed")
		subject := rapid.SampledFrom(subjects).Draw(t, "subject")
		for range rapid.IntRange(1, 5).Draw(t, "records") {
			if mixed {
				subject = rapid.SampledFrom(subjects).Draw(t, "subject")
			}
			value := fmt.Sprint("value ", offset)
			if err := b.Append(subject, nil, []byte(value), nil, newYear); err != nil {
				t.Fatal(err)
			}
			all = append(all, sent{offset, subject + " " + value})
			offset++
		}
		ends = append(ends, offset)
		run.Batches = append(run.Batches, b.Finish(0, rapid.Bool().Draw(t, "compressed"))...)
	}
	s := Selector{
		Filter: rapid.SampledFrom([]string{"", "a", "a.>", "*", "c", "d"}).Draw(t, "filter"),
		From:   run.Base + rapid.Uint64Max(offset-run.Base).Draw(t, "from"),
		To:     rapid.SampledFrom(ends).Draw(t, "to"),
		Limit:  rapid.SampledFrom([]int{100, 300, 1 << 20}).Draw(t, "limit"),
		Piece:  rapid.SampledFrom([]int{0, 0, 1, 3}).Draw(t, "piece"),
	}
	out, end, err := s.AppendRun(nil, run)
	if err != nil || len(out) > s.Limit || !s.Full && end != s.To {
		t.Fatalf("%d bytes up to %d: %v; %+v", len(out), end, err, s)
	}
	var want, got []sent
	for _, r := range all {
		// If the reader wants part of a batch, it gets the whole batch, and the client skips the other records.
		batchEnd := ends[slices.IndexFunc(ends, func(e uint64) bool { return e > r.offset })]
		subject, _, _ := strings.Cut(r.text, " ")
		if batchEnd > s.From && (s.Piece == 0 || r.offset >= s.From) && r.offset < end && (s.Filter == "" || Match(s.Filter, []byte(subject))) {
			want = append(want, r)
		}
	}
	for rest := out; len(rest) > 0; {
		var r Run
		if r, rest, err = NextRun(rest); err != nil {
			t.Fatal(err)
		}
		for at, batches := r.Base, r.Batches; len(batches) > 0; {
			var b Batch
			if b, batches, err = NextBatch(batches); err != nil {
				t.Fatal(err)
			}
			raw, err := b.Raw(nil)
			if err != nil {
				t.Fatal(err)
			}
			it := b.Iterate(raw)
			for rec := (Record{}); it.Next(&rec); {
				got = append(got, sent{at + uint64(rec.OffsetDelta), string(rec.Subject) + " " + string(rec.Value)})
			}
			if at += uint64(b.Span); at > end || s.Piece > 0 && int(b.Count) > s.Piece {
				t.Fatalf("a batch of %d records ends at %d, the selection at %d; %+v", b.Count, at, end, s)
			}
		}
	}
	if !slices.Equal(got, want) || s.Records != uint64(len(want)) {
		t.Fatalf("%d records: %v, want %v", s.Records, got, want)
	}
}
