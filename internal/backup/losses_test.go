package backup

import (
	"context"
	"slices"
	"testing"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/proto/wire"
)

// lossyLog is a log that cannot read a range.
type lossyLog struct {
	*log
	lost Range
}

func (l lossyLog) FetchRuns(ctx context.Context, stream string, partition uint32, from uint64) (*client.Runs, error) {
	if l.lost.First <= from && from < l.lost.End {
		return nil, &client.Error{Code: wire.CodeDataLoss, Value: l.lost.End}
	}
	got, err := l.log.FetchRuns(ctx, stream, partition, from)
	if err == nil && from < l.lost.First {
		got.Runs = slices.DeleteFunc(got.Runs, func(r wire.Run) bool { return r.Base >= l.lost.First })
		got.Next = min(got.Next, l.lost.First)
	}
	return got, err
}

func (l lossyLog) asSource(c *Creation) { c.Source = l }

func TestResumedBackupKnowsLosses(t *testing.T) {
	for _, lost := range []Range{{0, 2}, {4, 6}, {8, 10}} {
		store, _ := directory(t)
		l := lossyLog{&log{id: 5}, lost}
		l.publish(t, 5, 10)
		must[*Result](t)(create(t, store, l.log, l.asSource))
		for name := range must[map[string]int64](t)(sizesOf(t.Context(), store, manifestPrefix)) { // as if it was killed
			if err := store.Delete(t.Context(), name); err != nil {
				t.Fatal(err)
			}
		}
		for range 2 {
			st := must[*Result](t)(create(t, store, l.log, l.asSource)).Streams[0]
			if got := st.Partitions[0].Lost; !slices.Equal(got, []Range{lost}) || st.Records() != 8 {
				t.Errorf("%d records and the losses %v, want %v", st.Records(), got, lost)
			}
		}
	}
}

// An operator can restore the file with the corrupt records.
func TestBackupGetsRepairedRecords(t *testing.T) {
	store, _ := directory(t)
	l := &log{id: 5}
	l.publish(t, 10, 10)
	for _, lost := range []Range{{4, 10}, {4, 8}, {6, 8}, {}} {
		st := must[*Result](t)(create(t, store, l, lossyLog{l, lost}.asSource)).Streams[0]
		if st.Records() != 20-(lost.End-lost.First) || len(st.Partitions[0].Lost) != min(int(lost.End), 1) {
			t.Errorf("without %v: %d records and the losses %v", lost, st.Records(), st.Partitions[0].Lost)
		}
	}
}

func TestProgressOmitsSkippedOffsets(t *testing.T) {
	for _, open := range []Range{{}, {4, 1e12}} {
		store, _ := directory(t)
		l := lossyLog{&log{id: 5}, open}
		l.publish(t, 2, 10)
		must[*Result](t)(create(t, store, l.log))
		l.end = 1e12
		for range 2 {
			l.publish(t, 3, 10)
			var p Progress
			var most int64
			l.fail = func(uint64) error { most = max(most, p.Total.Load()); return nil }
			must[*Result](t)(create(t, store, l.log, l.asSource, func(c *Creation) {
				c.Progress, c.Streams[0].Partitions[0].Skipped = &p, 1e12-4
			}))
			if most != 6 || p.Done.Load() != 6 || p.Total.Load() != 6 {
				t.Errorf("%d of %d records, earlier of %d", p.Done.Load(), p.Total.Load(), most)
			}
		}
	}
}
