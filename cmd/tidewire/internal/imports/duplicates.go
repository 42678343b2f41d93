package imports

import (
	"cmp"
	"context"
	"errors"
	"math/bits"
	"slices"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/proto/wire"
)

// Line N has the message id ID-N, so that a run finds the lines that were stored without an import: by 0.3.0, or in an
// older data format. But another input can have stored a record with that id too. So a duplicate counts as stored only
// if the import has the line, or if the record has the line's key and value.

// LineID returns the message id of a line that has none of its own.
func LineID(id string, number int) string {
	var digits [20]byte
	return id + "-" + string(strconv.AppendInt(digits[:0], int64(number), 10))
}

// isLineID reports whether messageID is LineID(id, number). It does not allocate.
func isLineID(messageID, id string, number int) bool {
	suffix := strconv.AppendInt(append(make([]byte, 0, 21), '-'), int64(number), 10)
	rest, ok := strings.CutPrefix(messageID, id)
	return ok && rest == string(suffix)
}

func contentOf(key, value []byte) uint64 {
	return bits.RotateLeft64(xxhash.Sum64(key), 1) ^ xxhash.Sum64(value)
}

// checkDuplicatesLocked makes each duplicate of a stream stored or overtaken, or fails. has is what the partitions have
// of the import. No line may be in flight.
func (r *Run[S]) checkDuplicatesLocked(ctx context.Context, st *stream, has []client.Imported) error {
	var foreign []*entry // the import lacks them
	for t := r.ledger.start; t < r.ledger.end; t++ {
		switch e := r.ledger.at(t); {
		case e.stream != st || e.state != duplicate:
		case e.line < has[e.partition].Finished:
			e.state = overtaken
		case e.isAmong(has[e.partition].Unfinished):
			e.state = stored
			r.doubted--
		default:
			foreign = append(foreign, e)
		}
	}
	r.mu.Unlock()
	err := r.compare(ctx, st, foreign)
	r.mu.Lock()
	if err != nil {
		return err
	}
	for _, e := range foreign {
		e.state = stored
		r.doubted--
	}
	return nil
}

// isAmong reports whether one of the pins, which are ascending, is that of the line.
func (e *entry) isAmong(pins []wire.ImportedRecord) bool {
	i, found := slices.BinarySearchFunc(pins, e.line, func(p wire.ImportedRecord, line uint64) int {
		return cmp.Compare(p.Sequence, line)
	})
	return found && tagOf(pins[i].Tag, 0) == tagOf(e.hash, 0)
}

// compare reads the records of duplicates, and fails unless each has the content of its line. Errors: *ConflictError,
// *UncheckedError, those of the client.
func (r *Run[S]) compare(ctx context.Context, st *stream, duplicates []*entry) error {
	slices.SortFunc(duplicates, func(a, b *entry) int {
		return cmp.Or(cmp.Compare(a.partition, b.partition), cmp.Compare(a.offset, b.offset))
	})
	var page []client.Record
	for i, e := range duplicates {
		for len(page) > 0 && page[0].Offset < e.offset {
			page = page[1:]
		}
		if len(page) == 0 || e.partition != duplicates[i-1].partition {
			var err error
			page, err = r.fetch(ctx, st, e)
			if err != nil {
				return err
			}
		}
		switch {
		case len(page) == 0 || page[0].Offset != e.offset:
			return &UncheckedError{Line: e.line, Err: errDeleted}
		case contentOf(page[0].Key, page[0].Value) != e.content:
			return &ConflictError{Difference: DiffersAt, Line: e.line}
		}
	}
	return nil
}

// fetch returns a page that begins with the record of a duplicate, unless that is deleted.
func (r *Run[S]) fetch(ctx context.Context, st *stream, e *entry) ([]client.Record, error) {
	ctx, stop := context.WithTimeout(ctx, r.options.Timeout)
	defer stop()
	page, err := r.publisher.Fetch(ctx, st.remote.(S), e.partition, e.offset)
	if errors.Is(err, client.ErrDenied) || errors.Is(err, client.ErrOffsetRange) || errors.Is(err, client.ErrDataLoss) {
		return nil, &UncheckedError{Line: e.line, Err: err}
	}
	return page, err
}
