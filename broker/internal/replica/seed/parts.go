package seed

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/backup/archive"
	"github.com/tidewire/tidewire/internal/backup/objects"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// windowBytes is how much one request reads of a part. A replica keeps about that much in memory until it has caught
// up.
const windowBytes = 2 << 20

// part is an object with the offsets [first, end) of a partition.
type part struct {
	name       string
	first, end storage.Offset
	size       int64
	changed    time.Time
}

// listParts returns the parts of a partition, of all backups. They may overlap.
func listParts(ctx context.Context, store objects.Store, prefix string) (parts []part, err error) {
	for info, err := range store.List(ctx, prefix, "") {
		if err != nil {
			return nil, err
		}
		fields := strings.Split(strings.TrimPrefix(info.Name, prefix), "-")
		if len(fields) != 3 {
			continue
		}
		first, err1 := strconv.ParseUint(fields[0], 10, 64)
		end, err2 := strconv.ParseUint(fields[1], 10, 64)
		if err1 == nil && err2 == nil && first < end {
			parts = append(parts, part{
				name:    info.Name,
				first:   storage.Offset(first),
				end:     storage.Offset(end),
				size:    info.Size,
				changed: info.Changed,
			})
		}
	}
	return parts, nil
}

// partAt returns the newest part that has an offset. If parts differ, the newest is the most likely to have the records
// of the leader.
func partAt(parts []part, at storage.Offset) (found part, ok bool) {
	for _, p := range parts {
		if p.first <= at && at < p.end && (!ok || !p.changed.Before(found.changed)) {
			found = p
			ok = true
		}
	}
	return found, ok
}

// window has all batches of a part that begin at the offsets [first, end).
type window struct {
	first, end storage.Offset
	batches    []batch // in the order of their offsets
}

// batch is an encoded batch with the offset of its first record.
type batch struct {
	offset storage.Offset
	bytes  []byte
}

// readWindow reads about windowBytes of a part, from an offset that the part has. The window ends above that offset.
//
// Errors: archive.ErrCorrupt, archive.ErrVersion, and those of the store.
func readWindow(ctx context.Context, store objects.Store, p part, from storage.Offset) (window, error) {
	r := &partReader{ctx: ctx, store: store, name: p.name}
	a, err := archive.Open(r, p.size)
	if err != nil {
		return window{}, err
	}
	w := window{first: from}
	for run, err := range a.Runs(uint64(from)) {
		if err != nil && r.enough {
			return w, nil // if a block is damaged, the next window begins with it
		}
		if err != nil {
			return window{}, err
		}
		w.end = storage.Offset(run.Base)
		for rest := bytes.Clone(run.Batches); len(rest) > 0; {
			b, err := wire.ParseBatch(rest)
			if err != nil {
				return window{}, errors.Join(archive.ErrCorrupt, err)
			}
			w.batches = append(w.batches, batch{offset: w.end, bytes: b.Bytes})
			w.end += storage.Offset(b.Span)
			rest = rest[len(b.Bytes):]
		}
		w.end = min(w.end, p.end)
		r.enough = true
	}
	w.end = p.end
	return w, nil
}

var errEnough = errors.New("the window is full")

// partReader reads ahead, so that the blocks of a window cost one request.
type partReader struct {
	ctx   context.Context
	store objects.Store
	name  string
	// enough makes ReadAt return errEnough instead of making another request.
	enough bool

	position int64 // of buffer in the object
	buffer   []byte
}

func (r *partReader) ReadAt(b []byte, position int64) (int, error) {
	if position < r.position || position+int64(len(b)) > r.position+int64(len(r.buffer)) {
		if r.enough {
			return 0, errEnough
		}
		length := max(int64(len(b)), windowBytes)
		body, err := r.store.Get(r.ctx, r.name, position, length)
		if err != nil {
			return 0, err
		}
		defer body.Close()
		if len(b) > windowBytes { // a large record needs no second copy
			n, err := io.ReadFull(body, b)
			if errors.Is(err, io.ErrUnexpectedEOF) {
				err = io.EOF
			}
			return n, err
		}
		buffer := bytes.NewBuffer(r.buffer[:0])
		if _, err := buffer.ReadFrom(io.LimitReader(body, length)); err != nil {
			return 0, err
		}
		r.position = position
		r.buffer = buffer.Bytes()
	}
	if n := copy(b, r.buffer[position-r.position:]); n < len(b) {
		return n, io.EOF
	}
	return len(b), nil
}
