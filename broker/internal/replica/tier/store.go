package tier

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/tidewire/tidewire/internal/backup/archive"
	"github.com/tidewire/tidewire/internal/backup/objects"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// chunkBytes is the size at which a chunk is complete. The node holds one chunk in memory while it stores it.
const chunkBytes = 32 << 20

// Make encodes the records of the log from first on as a chunk, and returns it with the bytes of its object. The chunk
// ends at to, which is the start of a segment, or before. All these records must be committed. first must be below to.
// Make leaves out the corrupt records for which damaged returns nil.
//
// Errors: those of damaged and of storage.Reader.Next.
func Make(
	log *storage.Log, first, to storage.Offset, now time.Time, damaged func(*storage.CorruptError) error,
) (Chunk, []byte, error) {
	var out bytes.Buffer
	var w *archive.Writer
	var last int64 // a chunk without records has an age too, so that retention does not delete it at once
	add := func(e storage.Entry, _ uint32) error {
		last = e.Time
		if raft.BatchCount(e) == 0 { // a recovery, a restore or a mirror has left its offsets free
			return nil
		}
		return w.Add(&wire.Run{
			Base:    uint64(e.Base),
			Epoch:   uint64(e.Term),
			Time:    uint64(e.Time),
			Batches: raft.Batches(e),
		})
	}
	dropBeforeFirst := raft.Thinning{Keep: func(o storage.Offset, _ *wire.Record) bool { return o >= first }, All: true}
	reader := log.Reader(first)
	defer reader.Close()
	for reader.Position() < to && (w == nil || w.Size() < chunkBytes) {
		entries, err := reader.Next(to, archive.BlockBytes)
		if c, ok := errors.AsType[*storage.CorruptError](err); ok && c.End > reader.Position() {
			err = damaged(c)
			reader.Seek(min(c.End, to))
		}
		if err != nil {
			return Chunk{}, nil, err
		}
		begin := first
		for _, e := range entries {
			if e.Base+storage.Offset(e.Records) > to {
				return Chunk{}, nil, fmt.Errorf("tier: the records at offset %d are not below %d", e.Base, to)
			}
			begin = min(begin, e.Base) // the log start can lie within an entry
		}
		if w == nil {
			w = archive.NewWriter(&out, uint64(begin))
		}
		for _, e := range entries {
			if e.Base < first {
				err = dropBeforeFirst.Thin(e, add)
			} else {
				err = add(e, 0)
			}
			if err != nil {
				return Chunk{}, nil, err
			}
		}
	}
	sum, err := w.Finish(uint64(reader.Position()))
	if err != nil {
		return Chunk{}, nil, err
	}
	return Chunk{
		First: storage.Offset(sum.First),
		End:   storage.Offset(sum.End),
		Mark:  now.UnixMilli(),
		Time:  cmp.Or(int64(sum.LastTime), last),
		Bytes: sum.Bytes,
	}, out.Bytes(), nil
}

// Store stores the object of a chunk, reads it back and compares it. It returns nil only if the store has exactly these
// bytes. After an error it removes what it has stored, if it can.
func Store(ctx context.Context, store objects.Store, name string, data []byte) (err error) {
	if err := objects.PutNewBytes(ctx, store, name, data); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
			defer cancel()
			_ = store.Delete(ctx, name) // an object that nobody knows only takes space
		}
	}()
	r, err := store.Get(ctx, name, 0, -1)
	if err != nil {
		return err
	}
	defer r.Close()
	part := make([]byte, archive.BlockBytes)
	for rest := data; ; {
		n, err := r.Read(part)
		if n > len(rest) || !bytes.Equal(part[:n], rest[:n]) {
			return fmt.Errorf("%w: the object storage returns other bytes for %s than it took", archive.ErrCorrupt,
				name)
		}
		rest = rest[n:]
		switch {
		case err == io.EOF && len(rest) == 0:
			return nil
		case err == io.EOF:
			return fmt.Errorf("%w: the object storage returns %d bytes less for %s than it took", archive.ErrCorrupt,
				len(rest), name)
		case err != nil:
			return err
		}
	}
}

// See returns nil if the store, as this node reaches it, has an object of this name and size.
func See(ctx context.Context, store objects.Store, name string, size int64) error {
	if store == nil {
		return ErrNoStore
	}
	// Ask for the last byte and one more: exactly one byte comes back if the size is right.
	r, err := store.Get(ctx, name, size-1, 2)
	if err != nil {
		return err
	}
	defer r.Close()
	last, err := io.ReadAll(r)
	if err == nil && len(last) != 1 {
		err = fmt.Errorf("%w: %s does not have %d bytes", archive.ErrCorrupt, name, size)
	}
	return err
}
