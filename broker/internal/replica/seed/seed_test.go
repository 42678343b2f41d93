package seed

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/tidewire/tidewire/internal/backup/archive"
	"github.com/tidewire/tidewire/internal/backup/objects"
	"github.com/tidewire/tidewire/internal/testing/s3test"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

const largeAt = 68

// batchAt returns the batch of one record with 50 kB that the tests have at an offset. That at largeAt has 3 MB.
func batchAt(t *testing.T, offset uint64) []byte {
	var b wire.Builder
	b.Reset(nil, wire.MaxBatch)
	size := 50_000
	if b.AllowLarge(); offset == largeAt {
		size = 3_000_000
	}
	if err := b.Append("orders.new", nil, bytes.Repeat([]byte{byte(offset)}, size), nil, 0); err != nil {
		t.Fatal(err)
	}
	return b.Finish(offset, false)
}

// putPart stores the offsets [first, end) of partition 0 of stream 1 in cluster c.
func putPart(t *testing.T, store objects.Store, first, end uint64) {
	var b bytes.Buffer
	w := archive.NewWriter(&b, first)
	for at := first; at < end; at++ {
		if err := w.Add(&wire.Run{Base: at, Epoch: 1, Time: 1, Batches: batchAt(t, at)}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := w.Finish(end); err != nil {
		t.Fatal(err)
	}
	if err := objects.PutBytes(t.Context(), store, fmt.Sprintf("records/c/1/0/%020d-%020d-sum", first, end), b.Bytes()); err != nil {
		t.Fatal(err)
	}
}

// Reads cross the ends of windows and of parts. Outside of the parts, Skip names the next offset that the store has.
func TestReadFromS3(t *testing.T) {
	store, err := objects.Open(s3test.New(t).URL)
	if err != nil {
		t.Fatal(err)
	}
	defer objects.Release(store)
	putPart(t, store, 5, 65) // larger than a window
	putPart(t, store, 60, 75)
	putPart(t, store, 80, 82)
	p := NewStore(store, "c", zap.NewNop()).Partition(1, 0, zap.NewNop())
	for from := uint64(5); from < 75; from += 7 {
		var want []byte
		for at := from; at < from+7; at++ {
			want = slices.Concat(want, batchAt(t, at))
		}
		if got, err := p.Read(t.Context(), storage.Offset(from), storage.Offset(from+7), len(want)); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("from offset %d: %d bytes, %v; want %d bytes", from, len(got), err, len(want))
		}
	}
	for from, want := range map[storage.Offset]storage.Offset{0: 5, 74: 80, 81: raft.SeedEnd} {
		_, err := p.Read(t.Context(), from, from+2, 1<<20)
		if err == nil {
			t.Fatalf("offsets %d and %d were read", from, from+1)
		}
		if got := p.Skip(from, err); got != want {
			t.Errorf("after offset %d comes %d, want %d", from, got, want)
		}
	}
}

// A store that is old, or is that of another cluster or stream, ends the seeding. The log says why, once.
func TestStoreWithoutTheRecords(t *testing.T) {
	store, err := objects.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	putPart(t, store, 0, 1)
	for _, c := range []struct {
		cluster string
		stream  uint64
		why     string
	}{{"c", 1, "the backup ends"}, {"d", 1, "no backup of this partition"}, {"c", 2, "no backup of this partition"}} {
		core, logs := observer.New(zap.InfoLevel)
		p := NewStore(store, c.cluster, zap.New(core)).Partition(c.stream, 0, zap.New(core))
		for range 2 { // a new leader asks again
			if _, err := p.Read(t.Context(), 0, 2, 1<<20); err == nil || p.Skip(0, err) != raft.SeedEnd {
				t.Errorf("%+v: the seeding continues (%v)", c, err)
			}
		}
		if logs.Len() != 1 || logs.FilterMessageSnippet(c.why).Len() != 1 {
			t.Errorf("%+v: the log has %v", c, logs.All())
		}
	}
}

// hungStore has reads that ignore their context, as those of a network file system do.
type hungStore struct {
	objects.Store
	release chan struct{}
}

func (s hungStore) Get(context.Context, string, int64, int64) (io.ReadCloser, error) {
	<-s.release
	return nil, objects.ErrUnavailable
}

// Only the first partition waits for a store that hangs. The node logs that once, and tries again after the pause.
func TestStoreThatHangs(t *testing.T) {
	dir, err := objects.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	putPart(t, dir, 0, 1)
	synctest.Test(t, func(t *testing.T) {
		hung := hungStore{dir, make(chan struct{})}
		defer close(hung.release)
		core, logs := observer.New(zap.InfoLevel)
		store := NewStore(hung, "c", zap.New(core))
		try := func(wait time.Duration, lines int) {
			t.Helper()
			p, began := store.Partition(1, 0, zap.New(core)), time.Now()
			_, err := p.Read(t.Context(), 0, 1, 1<<20)
			if err == nil || p.Skip(0, err) != raft.SeedEnd || time.Since(began) != wait || logs.Len() != lines {
				t.Fatalf("error %v after %v, and the log has %v; want an error after %v, and %d lines", err, time.Since(began), logs.All(), wait, lines)
			}
		}
		try(stepTimeout, 1)
		try(0, 1)
		store.failed = store.failed.Add(-failurePause)
		try(stepTimeout, 2)
	})
}
