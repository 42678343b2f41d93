package backup

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	client "github.com/tidewire/tidewire/client/go"
)

// Skipped reports whether a range of Partition.Lost is the gap of a recovery. Corrupt ranges are much shorter.
func (r Range) Skipped() bool { return r.End-r.First > math.MaxUint32 }

// Loss describes a range of Partition.Lost.
func (r Range) Loss() string {
	if r.Skipped() {
		return fmt.Sprintf("any records at offsets %d to %d were lost with their replicas: the backup lacks them", r.First, r.End-1)
	}
	return fmt.Sprintf("offsets %d to %d are damaged, and no good copy exists: the backup lacks them", r.First, r.End-1)
}

// addLoss notes offsets that the cluster has lost, and names the earlier backup if that reaches into them.
func (j *job) addLoss(r Range) {
	j.part.Lost = append(j.part.Lost, r)
	j.Progress.Total.Add(-int64(r.End - r.First))
	text := j.where() + ": " + r.Loss()
	if before := j.before[j.stream.ID]; before != nil && j.number < len(before.stream.Partitions) {
		was := before.stream.Partitions[j.number]
		if was.End > r.First && !slices.ContainsFunc(was.Lost, func(o Range) bool { return o.First <= r.First && r.First < o.End }) {
			text += fmt.Sprintf(". Backup %s reaches to offset %d: restore it with --as before it is pruned", before.id, was.End-1)
		}
	}
	j.Note(text)
}

// reviewLosses drops the losses of the earlier backup that this one reads again, and the gaps that were dismissed since.
func (j *job) reviewLosses(ctx context.Context) error {
	var kept []Range
	for _, r := range j.part.Lost {
		if r.First >= j.from {
			continue
		}
		if r.Skipped() {
			if _, err := j.fetch(ctx, r.End-1); ignoreGone(err) != nil {
				return err
			} else if !errors.Is(err, client.ErrDataLoss) {
				continue
			}
		}
		kept = append(kept, r)
	}
	j.part.Lost = kept
	return nil
}
