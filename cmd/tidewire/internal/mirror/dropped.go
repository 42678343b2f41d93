package mirror

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/proto/wire"
)

// The limits of a stream that a NATS client has set count the messages that it holds. A message that only the source has deleted still counts
// at the target. So the target can drop an older one that the source holds. The same happens if the source gets higher limits.

// ErrDropped means that the target had records, and has dropped them while the source holds them.
var ErrDropped = errors.New("the target has dropped records that the source holds")

// expirySlack is how much later than the target the source may remove a record whose time is over.
const expirySlack = 2 * time.Second

// checkDropped compares both sides after a round. Errors: ErrDropped.
func (m *Mirror) checkDropped(ctx context.Context) error {
	if m.target.NatsSettings == "" || len(m.source.Ranges) > 1 {
		return nil
	}
	theirs := (&copier{Mirror: m}).sourceReader(ctx, m.source)
	lacks, err := m.lacking(ctx)
	if err == nil {
		lacks, err = present(lacks, theirs)
	}
	if err != nil || len(lacks) == 0 {
		return err
	}
	if m.source.JetStream == nil { // the log of a cluster has records that its limits have dropped
		m.note("dropped", "the limits of the target have dropped records that the log of the source still has; "+
			"they count as missing only if the source has deleted single messages or has higher limits, and the command cannot tell that")
		return nil
	}
	time.Sleep(expirySlack)
	if lacks, err = present(lacks, theirs); err != nil || len(lacks) == 0 {
		return err
	}
	return fmt.Errorf("%w: %s, from sequence %d on. Its limits also count the messages that only the source has deleted, and they may differ",
		ErrDropped, prose.Plural(lacks.Count(), "message"), lacks[0].Start+1)
}

// lacking returns the offsets in the range of the source at which the target may have dropped a record. It also notes if a store of keys
// or objects has more records at the target.
func (m *Mirror) lacking(ctx context.Context) (lacks offsets.Set, err error) {
	c := &copier{Mirror: m, id: m.target.Id}
	if err := c.send(ctx, nil, 0, 0); err != nil { // then its log shows what it holds
		return nil, err
	}
	ranges, _, err := m.Target.ranges(ctx, m.target)
	if err != nil {
		return nil, atTarget(err)
	}
	want := m.source.Ranges[0]
	has := offsets.Set{offsets.Range(ranges[0])}
	if latest := max(m.target.KeepLatest, m.source.Settings.KeepLatest); latest > 0 || m.source.Rollups {
		found, err := present(has, c.targetReader(ctx))
		if err != nil {
			return nil, err
		}
		if count := found.Count(); m.source.JetStream != nil && count > m.source.Messages {
			m.note("more", "the target holds %s more than the source, so deleted keys may come back, and deleted objects may keep their space; to be without them, delete the stream at the target and mirror it again",
				prose.Plural(count-m.source.Messages, "message"))
		}
		if latest > 1 { // otherwise the limits drop only the oldest records, or those that the source drops too
			has = found
		}
	}
	return offsets.Set{offsets.Range(want)}.Without(has), nil
}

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

// present returns those offsets of a set at which read finds a record.
func present(among offsets.Set, read reader) (found offsets.Set, err error) {
	err = eachRecord(among, read, func(offset uint64, _ *wire.Record) error {
		found.Append(offsets.Range{Start: offset, End: offset + 1})
		return nil
	})
	return found, err
}

// eachRecord calls f for the records that read finds at the offsets of a set, until it fails.
func eachRecord(among offsets.Set, read reader, f func(offset uint64, r *wire.Record) error) error {
	at, end := uint64(0), among.End()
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
					if offset := one.Base + uint64(rec.OffsetDelta); at <= offset && offset < next && among.Has(offset) {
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
