package backup

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// put adds a value that fills an answer, or a tombstone.
func (l *log) put(t *testing.T, key string, deleted bool) {
	value, headers := make([]byte, 300<<10), []wire.Header(nil)
	if deleted {
		value, headers = nil, []wire.Header{{Name: []byte(wire.DeletedHeader)}}
	}
	var b wire.Builder
	b.Reset(nil, wire.MaxBatch)
	if err := b.Append("orders.new", []byte(key), value, headers, 1000); err != nil {
		t.Fatal(err)
	}
	l.runs = append(l.runs, wire.Run{Base: l.end, Epoch: 3, Time: 1000, Batches: b.Finish(l.end, false)})
	l.end++
}

func TestBackupHasNoValueWithoutItsTombstone(t *testing.T) {
	for name, compacted := range map[string]func(reads int) bool{
		"compaction during a pause":   func(reads int) bool { return reads >= 1 },
		"one read at another replica": func(reads int) bool { return reads == 1 },
	} {
		t.Run(name, func(t *testing.T) {
			store, _ := directory(t)
			source, restored := &log{id: 5}, &log{id: 6}
			source.put(t, "gone", false)
			source.put(t, "gone", true)
			source.put(t, "stays", false)
			all := source.runs
			source.fail = func(uint64) error {
				if source.runs = all; compacted(source.reads) {
					source.runs = all[2:]
				}
				return nil
			}
			got := must[*Result](t)(create(t, store, source, func(c *Creation) { c.Streams[0].KeepLatest = 1 }))
			if err := restore(t, store, got.ID, restored, time.Time{}); err != nil {
				t.Fatal(err)
			}
			if !slices.Equal(restored.batches(), source.batches()) {
				t.Errorf("the backup has %d records, and the source %d", len(restored.batches()), len(source.batches()))
			}
		})
	}
}

// After each read of the bucket, an application purges one key and adds another.
func TestBackupEndsWhileKeysArePurged(t *testing.T) {
	store, _ := directory(t)
	source := &log{id: 5}
	for _, key := range []string{"a", "b", "c", "d", "e", "f", "g", "h", "hot", "hot"} {
		source.put(t, key, false)
	}
	source.runs = slices.Delete(source.runs, 8, 9)
	source.fail = func(from uint64) error {
		if from == 0 && source.reads > 0 {
			source.runs = source.runs[1:]
			source.put(t, fmt.Sprint("new", source.end), false)
		}
		return nil
	}
	must[*Result](t)(create(t, store, source, func(c *Creation) { c.Streams[0].KeepLatest = 1 }))
}

func TestStreamBecomesCompactedMeanwhile(t *testing.T) {
	store, _ := directory(t)
	l := new(log)
	l.put(t, "a", false)
	compacts := func(c *Creation) {
		c.Compacted = func(context.Context) ([]uint64, error) { return []uint64{c.Streams[0].ID}, nil }
	}
	if _, err := create(t, store, l, compacts); err == nil || !strings.Contains(err.Error(), "became compacted") {
		t.Fatal(err)
	}
	if _, err := create(t, store, l, compacts, func(c *Creation) { c.Streams[0].KeepLatest = 1 }); err != nil {
		t.Fatal(err)
	}
}
