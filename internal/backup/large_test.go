package backup

import (
	"slices"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/backup/archive"
	"github.com/tidewire/tidewire/proto/wire"
)

// A backup has the format that older builds refuse only while it has a large record, also from an earlier backup.
func TestLargeRecord(t *testing.T) {
	store, _ := directory(t)
	l := &log{id: 1}
	backUp := func(format int) {
		t.Helper()
		got := must[*Result](t)(create(t, store, l, func(c *Creation) { c.Rate = 1 << 40 }))
		into := new(log)
		if err := restore(t, store, "", into, time.Time{}); err != nil || got.Format != format || !slices.Equal(into.batches(), l.batches()) {
			t.Fatalf("format %d, want %d; %d of %d batches are restored: %v", got.Format, format, len(into.batches()), len(l.batches()), err)
		}
	}
	l.publish(t, 2, 10)
	backUp(manifestFormat)

	var b wire.Builder
	b.Reset(nil, wire.MaxBatch)
	b.AllowLarge()
	if err := b.Append("orders.new", nil, make([]byte, archive.MaxBlockBytes+1), nil, 0); err != nil {
		t.Fatal(err)
	}
	l.runs = append(l.runs, wire.Run{Base: l.end, Epoch: 3, Time: 1000 + 10*l.end, Batches: b.Finish(l.end, false)})
	l.end++
	l.publish(t, 2, 10)
	backUp(largeFormat)
	l.publish(t, 2, 10)
	backUp(largeFormat)

	l.start, l.runs = l.end-4, l.runs[len(l.runs)-2:]
	backUp(manifestFormat)
}
