package backup

import (
	"context"
	"testing"

	client "github.com/tidewire/tidewire/client/go"
)

type partitions []*log

func (all partitions) FetchRuns(ctx context.Context, stream string, partition uint32, from uint64) (*client.Runs, error) {
	return all[partition].FetchRuns(ctx, stream, partition, from)
}

// The purged records may be the tombstones of values that the backup has read.
func TestPurgeOvertakesBackupOfBucket(t *testing.T) {
	store, _ := directory(t)
	first, second := &log{id: 5}, &log{id: 5}
	first.publish(t, 1, 100)
	second.publish(t, 10, 100<<10)
	second.fail = func(at uint64) error {
		if at > 0 && second.start == 0 {
			first.publish(t, 1, 0) // the tombstones that a purge stores first
			second.start = 16
		}
		return nil
	}
	got := must[*Result](t)(create(t, store, first, func(c *Creation) {
		c.Source, c.Parallel = partitions{first, second}, 1
		c.Streams[0].KeepLatest, c.Streams[0].Partitions = 1, []Partition{{End: first.end}, {End: second.end}}
	}))
	if p := got.Streams[0].Partitions; p[0].End != 4 || p[1].Start != 16 {
		t.Errorf("partition 0 ends at %d, and partition 1 starts at %d; want 4 and 16", p[0].End, p[1].Start)
	}
}
