package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/record/offsets"
)

// skipped reports whether a range of Partition.Lost is the gap of a recovery.
func (r Range) skipped() bool { return offsets.LooksSkipped(r.First, r.End) }

// Loss describes a range of Partition.Lost.
func (r Range) Loss() string {
	if r.skipped() {
		return fmt.Sprintf("any records at offsets %d to %d were lost with their replicas: the backup lacks them", r.First, r.End-1)
	}
	return fmt.Sprintf("offsets %d to %d are corrupt, and no good copy exists: the backup lacks them", r.First, r.End-1)
}

// addLoss notes offsets that the cluster has lost, and names the earlier backup if that reaches into them.
func (j *job) addLoss(r Range) {
	j.part.Lost = append(j.part.Lost, r)
	text := j.where() + ": " + r.Loss()
	if before := j.before[j.stream.ID]; before != nil && j.number < len(before.stream.Partitions) {
		was := before.stream.Partitions[j.number]
		if was.End > r.First && !slices.ContainsFunc(was.Lost, func(o Range) bool { return o.First <= r.First && r.First < o.End }) {
			text += fmt.Sprintf(". Backup %s reaches to offset %d: restore it with --as before it is pruned", before.id, was.End-1)
		}
	}
	j.Note(text)
}

// leaveOut ends the chunk before a loss, and begins the next one after it. Only a manifest lists losses, so a backup that
// continues an interrupted one must stop using its chunks there, and find the loss itself.
func (o *output) leaveOut(ctx context.Context, r Range) (err error) {
	if o.w != nil {
		err = o.flush(ctx, o.w.End())
	}
	o.last = r.End
	return err
}

// reviewLosses keeps the losses of the earlier backup as far as the cluster still reports them. The job reads again from
// the first one that was repaired or dismissed.
func (j *job) reviewLosses(ctx context.Context) error {
	p := j.part
	for _, r := range p.Lost {
		if r.First >= j.from {
			break
		}
		_, err := j.fetch(ctx, max(r.First, p.Start))
		if ignoreGone(err) != nil {
			return err
		}
		if e, ok := errors.AsType[*client.Error](err); !ok || e.Value < r.End {
			j.useChunks(slices.DeleteFunc(p.Chunks, func(c Chunk) bool { return c.End > r.First }))
		}
	}
	p.Lost = slices.DeleteFunc(p.Lost, func(r Range) bool { return r.End > j.from })
	for _, r := range p.Lost {
		j.Note(j.where() + ": " + r.Loss())
	}
	return nil
}
