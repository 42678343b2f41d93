package backup

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/backup/keycopy"
	"github.com/tidewire/tidewire/proto/wire"
)

// bucketAttempts is how often a backup reads a partition of a KV bucket before it fails.
const bucketAttempts = 3

// readChecked copies the job's partition into the backup. For a KV bucket, it also checks that a restore would not
// bring deleted keys back, and reads the partition again if it could.
//
// The danger is that the backup reads a value, and the cluster then removes both the value and its tombstone before
// the backup reaches the tombstone. That can happen after an erasure, if compaction runs during a long pause, or if
// the job continues at another replica.
//
// A repeated attempt accepts a value that was purged only after the previous attempt. That value was valid while
// the backup ran. Without this exception, no backup would finish while an application keeps purging keys.
func (j *job) readChecked(ctx context.Context) error {
	if j.stream.KeepLatest == 0 || j.stream.Consumed {
		return j.read(ctx, nil)
	}
	const partitions, noMaxAge = 1, 0
	earlier := keycopy.New(partitions, noMaxAge) // the check of the previous attempt
	earlierEnd := uint64(math.MaxUint64)         // the end offset of that attempt
	for range bucketAttempts {
		check := keycopy.New(partitions, noMaxAge)
		from := j.from
		continues := from > j.part.Start
		if err := j.read(ctx, check); err != nil {
			return err
		}
		// The check has not seen the chunks that were reused from earlier backups. They are safe only while the cluster
		// still keeps the tombstones of their values.
		tombstonesMayBeGone := continues && time.Since(j.started) > compactedReuseAge
		if !tombstonesMayBeGone {
			if err := j.confirmValues(ctx, check, from); err != nil {
				return err
			}
			check.ConfirmSince(earlier, earlierEnd)
			_, streamDeleted := j.deleted.Load(j.stream.ID)
			if streamDeleted || len(check.Unconfirmed(time.Now())) == 0 {
				return nil
			}
		}
		// A restore could bring a deleted key back. Discard this attempt, and read the partition from its start.
		earlier = check
		earlierEnd = j.part.End
		j.Note(j.where() + ": deleted keys may have lost their tombstones while the backup ran: it is read again")
		j.part.Lost = nil
		j.reused = 0
		j.copied = 0
		j.useChunks(nil)
	}
	return fmt.Errorf("%s: the cluster keeps removing keys that the backup has read, and a restore would bring them back: "+
		"try again, with a higher rate if it is limited", j.where())
}

// checkNotCompacted fails if compaction was turned on for a stream while the backup read it. Records after the
// backup's end offsets may have replaced earlier ones, so the backup could lack their keys.
func (c *Creation) checkNotCompacted(ctx context.Context) error {
	if c.Compacted == nil {
		return nil
	}
	compacted, err := c.Compacted(ctx)
	for _, st := range c.Streams {
		if st.KeepLatest == 0 && slices.Contains(compacted, st.ID) {
			return fmt.Errorf("stream %s became compacted while the backup ran, so the backup may lack keys: try again",
				st.Name)
		}
	}
	return err
}

// confirmValues reads the partition a second time from offset at, so that check learns which values still exist. It
// does nothing unless the first read found an offset gap after a value, where a tombstone may have been.
func (j *job) confirmValues(ctx context.Context, check *keycopy.Check, at uint64) error {
	if !check.Suspect() {
		return nil
	}
	for end := j.part.End; at < end; {
		got, err := j.fetch(ctx, at)
		e, fromNode := errors.AsType[*client.Error](err)
		if fromNode && e.Value > at && ignoreGone(err) == nil { // the records are gone, and continue at e.Value
			at = e.Value
			if e.Code == wire.CodeOffsetRange { // the log starts later now; readAll then raises the end offsets
				j.overtaken = j.overtaken || at > j.part.Start
				j.part.Start = max(at, j.part.Start)
				check.Forget(at)
			}
			continue
		}
		if err != nil || got == nil {
			return err
		}
		if err := check.Confirm(0, got.Runs, at, got.Next); err != nil {
			return fmt.Errorf("%s: %w", j.where(), err)
		}
		if got.Next <= at { // the replica lags
			break
		}
		// A newer record may have replaced a value since the first read. Read on to the present end to find its key.
		if !gapless(got, at) {
			end = max(end, got.HighWatermark)
		}
		at = got.Next
	}
	return nil
}
