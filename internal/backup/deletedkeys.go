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

// readChecked is read. It reads a partition of a KV bucket again if it may have a value without its tombstone. That
// happens after an erasure, if compaction runs during a long pause, or if the job continues at another replica.
//
// A later attempt may keep a value that was purged only after the one before it. That value was valid while the backup
// ran, and otherwise no backup would end while an application purges keys.
func (j *job) readChecked(ctx context.Context) error {
	if j.stream.KeepLatest == 0 || j.stream.Consumed {
		return j.read(ctx, nil)
	}
	earlier := keycopy.New(1, 0)
	mark := uint64(math.MaxUint64)
	for range bucketAttempts {
		check := keycopy.New(1, 0)
		from := j.from
		continues := from > j.part.Start
		if err := j.read(ctx, check); err != nil {
			return err
		}
		// The check knows nothing of earlier chunks. Their values rely on the time for which the cluster keeps tombstones.
		if outdated := continues && time.Since(j.started) > thinsAfter; !outdated {
			if err := j.confirmValues(ctx, check, from); err != nil {
				return err
			}
			check.ConfirmSince(earlier, mark)
			if _, deleted := j.gone.Load(j.stream.ID); deleted || len(check.Unconfirmed(time.Now())) == 0 {
				return nil
			}
		}
		earlier = check
		mark = j.part.End
		j.Note(j.where() + ": deleted keys may have lost their tombstones while the backup ran: it is read again")
		j.part.Lost = nil
		j.reused = 0
		j.copied = 0
		j.useChunks(nil)
	}
	return fmt.Errorf("%s: the cluster keeps removing keys that the backup has read, and a restore would bring them back: "+
		"try again, with a higher rate if it is limited", j.where())
}

// checkNotCompacted fails if a stream has become compacted while it was read. Records above the marks may have replaced
// some below them, so the backup would lack their keys.
func (c *Creation) checkNotCompacted(ctx context.Context) error {
	if c.Compacted == nil {
		return nil
	}
	compacted, err := c.Compacted(ctx)
	for _, st := range c.Streams {
		if st.KeepLatest == 0 && slices.Contains(compacted, st.ID) {
			return fmt.Errorf("stream %s became compacted while the backup ran, so the backup may lack keys: try again", st.Name)
		}
	}
	return err
}

// confirmValues reads the partition a second time from an offset on, if a gap follows a value.
func (j *job) confirmValues(ctx context.Context, check *keycopy.Check, at uint64) error {
	if !check.Suspect() {
		return nil
	}
	for end := j.part.End; at < end; {
		got, err := j.fetch(ctx, at)
		if e, ok := errors.AsType[*client.Error](err); ok && e.Value > at && ignoreGone(err) == nil {
			at = e.Value
			if e.Code == wire.CodeOffsetRange { // as in read; readAll moves the marks
				j.part.Start, j.overtaken = max(at, j.part.Start), j.overtaken || at > j.part.Start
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
		if !gapless(got, at) {
			end = max(end, got.HighWatermark)
		}
		at = got.Next
	}
	return nil
}
