package mirror

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/internal/text/prose"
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
