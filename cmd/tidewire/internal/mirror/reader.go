package mirror

import (
	"context"
	"fmt"

	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/proto/wire"
)

// reader reads one partition as Source.Read does.
type reader func(from, end uint64) (runs []wire.Run, next uint64, err error)

func (c *copier) sourceReader(ctx context.Context, st *Stream) reader {
	return func(from, end uint64) ([]wire.Run, uint64, error) {
		runs, next, err := c.readCopyable(ctx, st, from, end)
		return runs, next, atSource(err)
	}
}

func (c *copier) targetReader(ctx context.Context) reader {
	return func(from, end uint64) ([]wire.Run, uint64, error) {
		runs, next, err := c.Target.read(ctx, c.Name, c.id, c.number, from, end)
		return runs, next, atTarget(err)
	}
}

// offsetsWithRecords returns those offsets in among at which read finds a record.
func offsetsWithRecords(among offsets.Set, read reader) (found offsets.Set, err error) {
	err = eachRecord(among, read, func(offset uint64, _ *wire.Record) error {
		found.Append(offsets.Range{Start: offset, End: offset + 1})
		return nil
	})
	return found, err
}

// eachRecord calls f for each record that read finds at an offset in among. It stops at the first error.
func eachRecord(among offsets.Set, read reader, f func(offset uint64, r *wire.Record) error) error {
	at := uint64(0)
	end := among.End()
	for _, r := range among {
		for at = max(at, r.Start); at < r.End; {
			runs, next, err := read(at, end)
			if err != nil {
				return err
			}
			if err := eachBatch(runs, func(one *wire.Run, b *wire.Batch) error {
				raw, err := b.Raw(nil)
				if err != nil {
					return err
				}
				it := b.Iterate(raw)
				for rec := (wire.Record{}); it.Next(&rec); {
					offset := one.Base + uint64(rec.OffsetDelta)
					if at <= offset && offset < next && among.Has(offset) {
						if err := f(offset, &rec); err != nil {
							return err
						}
					}
				}
				return it.Err()
			}); err != nil {
				return err
			}
			if next <= at {
				return fmt.Errorf("reading does not get beyond offset %d", at)
			}
			at = next
		}
	}
	return nil
}
