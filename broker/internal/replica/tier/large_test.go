package tier

import (
	"bytes"
	"errors"
	"testing"

	"github.com/tidewire/tidewire/internal/backup/archive"
	"github.com/tidewire/tidewire/internal/backup/objects"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// A reader fetches a large record only if it begins there, and has the memory for it.
func TestLargeRecordNeedsMemoryFirst(t *testing.T) {
	const large = 5 * blockBytes
	var object bytes.Buffer
	w := archive.NewWriter(&object, 0)
	for offset, size := range []int{1, large, 1} {
		var b wire.Builder
		b.Reset(nil, wire.MaxBatch)
		b.AllowLarge()
		if err := errors.Join(b.Append("files", nil, make([]byte, size), nil, 0),
			w.Add(&wire.Run{Base: uint64(offset), Epoch: 1, Time: 1, Batches: b.Finish(0, false)})); err != nil {
			t.Fatal(err)
		}
	}
	sum, err := w.Finish(3)
	store, failed := objects.Open(t.TempDir())
	if err != nil || failed != nil {
		t.Fatal(err, failed)
	}
	cache, chunk := NewCache(t.Context(), store), Chunk{End: 3, Bytes: sum.Bytes}
	defer cache.Close()
	p := NewPartition(cache, "p/")
	if err := errors.Join(p.Apply(Add(chunk)), Store(t.Context(), store, p.Object(&chunk), object.Bytes())); err != nil {
		t.Fatal(err)
	}

	if entries, next, err := p.Read(0, 3, 2*large); len(entries) != 1 || next != 1 || err != nil {
		t.Fatalf("from offset 0: %d entries up to %d, %v", len(entries), next, err)
	}
	_, _, err = p.ReadWithin(1, 3, 1, storage.LargeEntry)
	needs, is := errors.AsType[*storage.LargeError](err)
	if _, fetched, _ := cache.Reads(); !is || fetched >= large {
		t.Fatalf("after %d bytes: %v", fetched, err)
	}
	entries, next, err := p.ReadWithin(1, 3, 1, needs.Bytes)
	if len(entries) != 1 || next != 2 || err != nil || len(entries[0].Payload) < large || len(entries[0].Payload) > needs.Bytes {
		t.Fatalf("with %d bytes: %d entries up to %d, %v", needs.Bytes, len(entries), next, err)
	}
}
