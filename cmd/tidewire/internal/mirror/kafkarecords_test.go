package mirror

import (
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/proto/wire"
)

// Whatever the headers of Kafka's batches say, each record keeps its offset. Each byte of steps is the gap before a record, and sets its size.
func FuzzPacker(f *testing.F) {
	f.Add([]byte("\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x01x\x00\x00\x00\x00\x00\x00\x00\x02\xff\xff\xff\xff"), []byte{0, 0, 0, 1, 252, 252, 252, 252, 252, 3})
	f.Fuzz(func(t *testing.T, batches, steps []byte) {
		p := packer{topic: "orders", now: 100, batches: batches}
		var want, got []uint64
		next := uint64(0)
		for _, step := range steps[:min(len(steps), 32)] {
			next += uint64(step % 4)
			if err := p.add(&kgo.Record{Offset: int64(next), Value: make([]byte, int(step)<<10), Timestamp: time.UnixMilli(int64(step))}); err != nil {
				t.Fatal(err)
			}
			want, next = append(want, next), next+1
		}
		runs := p.finish()
		err := eachRecord(offsets.Set{{End: next}}, func(_, end uint64) ([]wire.Run, uint64, error) { return runs, end, nil },
			func(offset uint64, _ *wire.Record) error { got = append(got, offset); return nil })
		if err != nil || !slices.Equal(got, want) || slices.ContainsFunc(runs, func(r wire.Run) bool { return r.Time > 100 }) {
			t.Errorf("the offsets are %v, want %v: %v", got, want, err)
		}
	})
}

func TestKafkaTimesDoNotOverflow(t *testing.T) {
	for _, ms := range []int64{wire.MinTime, -1, 0, 1_700_000_000_000, wire.MaxTime, 1_700_000_000_000_000} {
		p := packer{topic: "orders", now: 100}
		if err := p.add(&kgo.Record{Timestamp: time.Unix(0, ms*1e6)}); err != nil { // as franz-go decodes it
			t.Fatal(err)
		}
		if b, err := wire.ParseBatch(p.builder.Finish(0, false)); err != nil || b.BaseTime != ms {
			t.Errorf("the time %d becomes %d: %v", ms, b.BaseTime, err)
		}
	}
}

func TestExactTimesSplitABatch(t *testing.T) {
	p := packer{topic: "users", now: 100, exactTimes: true}
	for i, ms := range []int64{10, 10, 30, 20, 200, 300} {
		if err := p.add(&kgo.Record{Offset: int64(i), Timestamp: time.UnixMilli(ms)}); err != nil {
			t.Fatal(err)
		}
	}
	var got [][2]uint64
	for _, run := range p.finish() {
		got = append(got, [2]uint64{run.Base, run.Time})
	}
	if want := [][2]uint64{{0, 10}, {2, 30}, {4, 100}}; !slices.Equal(got, want) {
		t.Errorf("the runs have the offsets and times %v, want %v", got, want)
	}
}
