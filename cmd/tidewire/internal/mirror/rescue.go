package mirror

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/backup/objects"
	"github.com/tidewire/tidewire/internal/record/recordjson"
	"github.com/tidewire/tidewire/proto/wire"
)

// save rescues the records that only the target has, before a failback discards them. It writes them to a file in
// store that `tidewire pub --from-json` can publish, and returns the file's name once it is synced and read back.
// It never replaces an existing file, which may have records that retention has deleted since.
func (d *Divergence) save(
	ctx context.Context, store objects.Store, stream string, generation uint64,
) (name string, records uint64, err error) {
	sum := sha256.Sum256(fmt.Append(nil, d.targetState.Origin, generation))
	name = fmt.Sprintf("%s-%x.jsonl", stream, sum[:4])
	spool, err := os.CreateTemp("", "tidewire-failback-")
	if err != nil {
		return name, 0, err
	}
	defer spool.Close()
	_ = os.Remove(spool.Name())   // unlink it now, so that a kill leaves no records behind
	defer os.Remove(spool.Name()) // Windows refuses to remove an open file
	size, records, err := d.write(ctx, spool, stream)
	if err != nil {
		return name, 0, err
	}
	// An interrupted failback may have written the file already. The check below decides whether it is complete.
	if err := store.PutNew(ctx, name, spool, size); err != nil && !errors.Is(err, objects.ErrExists) {
		return name, 0, err
	}
	stored, err := store.Get(ctx, name, 0, -1)
	if err != nil {
		return name, 0, err
	}
	defer stored.Close()
	if err := checkContainsLines(stored, io.NewSectionReader(spool, 0, size)); err != nil {
		return name, 0, fmt.Errorf("%s in %s: %w", name, store, err)
	}
	return name, records, nil
}

// write writes the records that only the target has as JSON lines. It returns the number of bytes and of records.
func (d *Divergence) write(ctx context.Context, to io.Writer, stream string) (size int64, records uint64, err error) {
	out := bufio.NewWriter(to)
	var line []byte
	for i := range d.targetState.Ranges {
		if err := d.eachOnlyAtTarget(ctx, i, func(offset uint64, r *wire.Record) error {
			line = appendLine(line[:0], stream, i, offset, r)
			size += int64(len(line))
			records++
			_, err := out.Write(line)
			return err
		}); err != nil {
			return 0, 0, err
		}
	}
	return size, records, out.Flush()
}

// appendLine appends a record to dst as one line of JSON.
func appendLine(dst []byte, stream string, partition int, offset uint64, r *wire.Record) []byte {
	record := &client.Record{
		Stream:    stream,
		Subject:   string(r.Subject),
		Partition: uint32(partition),
		Offset:    offset,
		Key:       r.Key,
		Value:     r.Value,
	}
	if r.HeaderCount() == 0 {
		return recordjson.AppendWith(dst, record, time.UnixMilli(r.Time), nil)
	}
	return recordjson.AppendWith(dst, record, time.UnixMilli(r.Time), func(yield func(string, []byte) bool) {
		for h := range r.Headers {
			if !yield(string(h.Name), h.Value) {
				return
			}
		}
	})
}

// checkContainsLines returns an error unless file has all the lines of want, in their order. The file may have
// other lines between them, if `tidewire pub` can parse those.
func checkContainsLines(file, want io.Reader) error {
	has, wanted := bufio.NewReader(file), bufio.NewReader(want)
	next, err := wanted.ReadBytes('\n')
	for number := 1; err == nil; number++ {
		line, readErr := has.ReadBytes('\n')
		if readErr == io.EOF {
			return errors.New("the file exists, and lacks some of the records: move it away")
		} else if readErr != nil {
			return readErr
		}
		if err := recordjson.Parse(line, new(client.Message), new(client.Message)); err != nil {
			return fmt.Errorf("line %d %w", number, err)
		}
		if bytes.Equal(line, next) {
			next, err = wanted.ReadBytes('\n')
		}
	}
	if err == io.EOF {
		return nil
	}
	return err
}
