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

// save writes the records that only the target has into a file for `tidewire pub --from-json`. It returns the name of the
// file when that is synced and read back. It never replaces a file: retention may have deleted some of its records since.
func (d *Divergence) save(ctx context.Context, store objects.Store, stream string, generation uint64) (name string, records uint64, err error) {
	sum := sha256.Sum256(fmt.Append(nil, d.old.Origin, generation))
	name = fmt.Sprintf("%s-%x.jsonl", stream, sum[:4])
	spool, err := os.CreateTemp("", "tidewire-failback-")
	if err != nil {
		return name, 0, err
	}
	defer spool.Close()
	_ = os.Remove(spool.Name()) // so that a kill leaves no records behind; Windows refuses that
	defer os.Remove(spool.Name())
	size, records, err := d.write(ctx, spool, stream)
	if err != nil {
		return name, 0, err
	}
	if err := store.PutNew(ctx, name, spool, size); err != nil && !errors.Is(err, objects.ErrExists) {
		return name, 0, err
	}
	stored, err := store.Get(ctx, name, 0, -1)
	if err != nil {
		return name, 0, err
	}
	defer stored.Close()
	if err := hasLines(stored, io.NewSectionReader(spool, 0, size)); err != nil {
		return name, 0, fmt.Errorf("%s in %s: %w", name, store, err)
	}
	return name, records, nil
}

func (d *Divergence) write(ctx context.Context, to io.Writer, stream string) (size int64, records uint64, err error) {
	out := bufio.NewWriter(to)
	var line []byte
	for i := range d.old.Ranges {
		if err := d.eachOwn(ctx, i, func(offset uint64, r *wire.Record) error {
			line = appendLine(line[:0], stream, i, offset, r)
			size = size + int64(len(line))
			records++
			_, err := out.Write(line)
			return err
		}); err != nil {
			return 0, 0, err
		}
	}
	return size, records, out.Flush()
}

func appendLine(dst []byte, stream string, partition int, offset uint64, r *wire.Record) []byte {
	record := &client.Record{Stream: stream, Subject: string(r.Subject), Partition: uint32(partition), Offset: offset, Key: r.Key, Value: r.Value}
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

// hasLines returns an error unless a file has all the lines of want, in their order, and `pub` takes each of its lines.
func hasLines(file, want io.Reader) error {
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
