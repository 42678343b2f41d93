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
	// Only a stream with NATS settings and a single partition has limits that count messages (see countsMessages).
	if m.targetStream.NatsSettings == "" || len(m.sourceStream.Ranges) > 1 {
		return nil
	}
	readSource := (&copier{Mirror: m}).sourceReader(ctx, m.sourceStream)
	missing, err := m.possiblyDropped(ctx)
	if err == nil {
		missing, err = offsetsWithRecords(missing, readSource)
	}
	if err != nil || len(missing) == 0 {
		return err
	}
	if m.sourceStream.JetStream == nil { // the log of a cluster has records that its limits have dropped
		// The source is a Tidewire cluster. The mirror reads its log, which can still contain records that the source's
		// own NATS limits have dropped. So finding a record there does not prove that the source holds it.
		m.note("dropped", "the limits of the target have dropped records that the log of the source still has; "+
			"they count as missing only if the source has deleted single messages or has higher limits, "+
			"and the command cannot tell that")
		return nil
	}
	time.Sleep(expirySlack) // the source may be about to expire them too
	missing, err = offsetsWithRecords(missing, readSource)
	if err != nil || len(missing) == 0 {
		return err
	}
	return fmt.Errorf("%w: %s, from sequence %d on. "+
		"Its limits also count the messages that only the source has deleted, and they may differ",
		ErrDropped, prose.Plural(missing.Count(), "message"), missing[0].Start+1)
}

// possiblyDropped returns the offsets in the source's range at which the target may have dropped a record.
//
// For a KV bucket or object store it has to scan the target. It uses that scan for a second check, and warns the user
// if the target has more records than the source.
func (m *Mirror) possiblyDropped(ctx context.Context) (missing offsets.Set, err error) {
	c := &copier{Mirror: m, id: m.targetStream.Id}
	if err := c.fetchTargetEnd(ctx); err != nil { // this also brings the target's log up to date
		return nil, err
	}
	ranges, _, err := m.Target.ranges(ctx, m.targetStream)
	if err != nil {
		return nil, atTarget(err)
	}
	sourceRange := m.sourceStream.Ranges[0]
	targetOffsets := offsets.Set{offsets.Range(ranges[0])}
	keepLatest := max(m.targetStream.KeepLatest, m.sourceStream.Settings.KeepLatest)
	if keepLatest > 0 || m.sourceStream.Rollups {
		found, err := offsetsWithRecords(targetOffsets, c.targetReader(ctx))
		if err != nil {
			return nil, err
		}
		if count := found.Count(); m.sourceStream.JetStream != nil && count > m.sourceStream.Messages {
			m.note("more", "the target holds %s more than the source, so deleted keys may come back, "+
				"and deleted objects may keep their space; "+
				"to be without them, delete the stream at the target and mirror it again",
				prose.Plural(count-m.sourceStream.Messages, "message"))
		}
		// With several values for each key, the target can drop a value from the middle of the log that the source
		// keeps, so the gaps that the scan has found count. In all other streams, the target drops only the oldest
		// records, or records that the source drops too. Then its offset range is enough.
		if keepLatest > 1 { // otherwise the limits drop only the oldest records, or those that the source drops too
			targetOffsets = found
		}
	}
	return offsets.Set{offsets.Range(sourceRange)}.Without(targetOffsets), nil
}
