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

// This file detects records that the target's limits have dropped while the source still holds them. The limits of
// a NATS stream count the messages that the stream holds. A message that only the source has deleted still counts
// at the target, so the target can reach its limit first and drop an older message. The same happens if the
// source's limits are raised.

// ErrDropped means that the target had records, and has dropped them while the source holds them.
var ErrDropped = errors.New("the target has dropped records that the source holds")

// expirySlack is how much later than the target the source may remove an expired record.
const expirySlack = 2 * time.Second

// checkDropped returns ErrDropped if the target of a NATS stream lacks records that the source still holds. It runs
// after a round of copying.
func (m *Mirror) checkDropped(ctx context.Context) error {
	if m.target.NatsSettings == "" || len(m.source.Ranges) > 1 {
		return nil
	}
	readSource := (&copier{Mirror: m}).sourceReader(ctx, m.source)
	lacks, err := m.possiblyDropped(ctx)
	if err == nil {
		lacks, err = offsetsWithRecords(lacks, readSource)
	}
	if err != nil || len(lacks) == 0 {
		return err
	}
	if m.source.JetStream == nil { // the log of a cluster has records that its limits have dropped
		m.note("dropped", "the limits of the target have dropped records that the log of the source still has; "+
			"they count as missing only if the source has deleted single messages or has higher limits, "+
			"and the command cannot tell that")
		return nil
	}
	time.Sleep(expirySlack) // the source may be about to expire them too
	lacks, err = offsetsWithRecords(lacks, readSource)
	if err != nil || len(lacks) == 0 {
		return err
	}
	return fmt.Errorf("%w: %s, from sequence %d on. "+
		"Its limits also count the messages that only the source has deleted, and they may differ",
		ErrDropped, prose.Plural(lacks.Count(), "message"), lacks[0].Start+1)
}

// possiblyDropped returns the offsets in the source's range at which the target may have dropped a record. It also
// tells the user if a KV bucket or object store has more records at the target than at the source.
func (m *Mirror) possiblyDropped(ctx context.Context) (lacks offsets.Set, err error) {
	c := &copier{Mirror: m, id: m.target.Id}
	if err := c.fetchTargetEnd(ctx); err != nil { // this also brings the target's log up to date
		return nil, err
	}
	ranges, _, err := m.Target.ranges(ctx, m.target)
	if err != nil {
		return nil, atTarget(err)
	}
	want := m.source.Ranges[0]
	has := offsets.Set{offsets.Range(ranges[0])}
	keepLatest := max(m.target.KeepLatest, m.source.Settings.KeepLatest)
	if keepLatest > 0 || m.source.Rollups {
		found, err := offsetsWithRecords(has, c.targetReader(ctx))
		if err != nil {
			return nil, err
		}
		if count := found.Count(); m.source.JetStream != nil && count > m.source.Messages {
			m.note("more", "the target holds %s more than the source, so deleted keys may come back, "+
				"and deleted objects may keep their space; "+
				"to be without them, delete the stream at the target and mirror it again",
				prose.Plural(count-m.source.Messages, "message"))
		}
		if keepLatest > 1 { // otherwise the limits drop only the oldest records, or those that the source drops too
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
