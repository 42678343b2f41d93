package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/record/offsets"
)

// skipped reports whether a range of Partition.Lost looks like the offsets that a recovery skipped after the loss
// of replicas. The other ranges are corrupt records.
func (r Range) skipped() bool { return offsets.LooksSkipped(r.First, r.End) }

// Loss describes a range of Partition.Lost.
func (r Range) Loss() string {
	if r.skipped() {
		return fmt.Sprintf("any records at offsets %d to %d were lost with their replicas: the backup lacks them",
			r.First, r.End-1)
	}
	return fmt.Sprintf("offsets %d to %d are corrupt, and no good copy exists: the backup lacks them", r.First, r.End-1)
}

// addLoss records that the cluster has lost the offsets in r, and tells the user. If the previous backup may still
// have some of those records, the note names it.
func (j *job) addLoss(r Range) {
	j.part.Lost = append(j.part.Lost, r)
	text := j.where() + ": " + r.Loss()
	if before := j.previous[j.stream.ID]; before != nil && j.number < len(before.stream.Partitions) {
		earlier := before.stream.Partitions[j.number]
		containsStart := func(lost Range) bool { return lost.First <= r.First && r.First < lost.End }
		if earlier.End > r.First && !slices.ContainsFunc(earlier.Lost, containsStart) {
			text += fmt.Sprintf(". Backup %s reaches to offset %d: restore it with --as before it is pruned",
				before.id, earlier.End-1)
		}
	}
	j.Note(text)
}

// leaveOut ends the current chunk before the lost range r, and begins the next chunk after it. Losses are listed
// only in the manifest, which an interrupted backup lacks. The gap between the chunks makes the next backup stop
// reusing chunks there, so that it finds the loss itself.
func (o *output) leaveOut(ctx context.Context, r Range) (err error) {
	if o.w != nil {
		err = o.flush(ctx, o.w.End())
	}
	o.nextFirst = r.End
	return err
}

// reviewLosses asks the cluster whether the ranges that the previous backup lists as lost are still lost. If one
// was repaired or dismissed, the job drops the reused chunks from there on, and reads those offsets again.
func (j *job) reviewLosses(ctx context.Context) error {
	p := j.part
	for _, r := range p.Lost {
		// The job reads the offsets from j.from on in any case, and finds their losses itself.
		if r.First >= j.from {
			break
		}
		_, err := j.fetch(ctx, max(r.First, p.Start))
		if ignoreGone(err) != nil {
			return err
		}
		e, fromNode := errors.AsType[*client.Error](err)
		stillLost := fromNode && e.Value >= r.End // e.Value is the offset at which the records continue
		if !stillLost {
			j.useChunks(slices.DeleteFunc(p.Chunks, func(c Chunk) bool { return c.End > r.First }))
		}
	}
	// Keep only the losses among the reused chunks. read adds the later ones again if they still exist.
	p.Lost = slices.DeleteFunc(p.Lost, func(r Range) bool { return r.End > j.from })
	for _, r := range p.Lost {
		j.Note(j.where() + ": " + r.Loss())
	}
	return nil
}
