package backup

import (
	"context"
	"testing"

	client "github.com/tidewire/tidewire/client/go"
)

type logs map[string]*log

func (all logs) FetchRuns(ctx context.Context, stream string, partition uint32, from uint64) (*client.Runs, error) {
	return all[stream].FetchRuns(ctx, stream, partition, from)
}

// A job passes through two work queues, and leaves each just before the backup reads it.
func TestResultOfRemovedJob(t *testing.T) {
	store, _ := directory(t)
	first, second, results := &log{id: 1}, &log{id: 2}, &log{id: 3}
	first.publish(t, 1, 10)
	for from, to := range map[*log]*log{first: second, second: results} {
		from.fail = func(uint64) error {
			to.publish(t, len(from.runs), 10)
			from.runs = nil
			return nil
		}
	}
	got := must[*Result](t)(create(t, store, results, func(c *Creation) {
		c.Source = logs{"first": first, "second": second, "orders": results}
		c.Streams = append(c.Streams, Stream{ID: 1, Name: "first", Consumed: true, Partitions: []Partition{{End: first.end}}},
			Stream{ID: 2, Name: "second", Consumed: true, Partitions: []Partition{{}}})
		c.Marks = func(context.Context) (map[uint64][]Partition, error) {
			return map[uint64][]Partition{1: {{End: first.end}}, 2: {{End: second.end}}, 3: {{End: results.end}}}, nil
		}
	}))
	if n := got.Stream("orders").Records(); n != 2 {
		t.Errorf("the backup has %d results, want 2", n)
	}
}

// A version that did not count erasures has erased all records. No later backup takes them from the old objects.
func TestErasureBeforeUpgrade(t *testing.T) {
	store, _ := directory(t)
	l := &log{id: 5}
	l.publish(t, 3, 10)
	must[*Result](t)(create(t, store, l))
	l.runs = nil
	for i := range 2 {
		got := must[*Result](t)(create(t, store, l, func(c *Creation) { c.Streams[0].Created = 1 }))
		if n := got.Streams[0].Records(); n != 0 {
			t.Errorf("backup %d has %d records", i, n)
		}
	}
}

func TestFormatRisesOnlyWithConsumers(t *testing.T) {
	store, _ := directory(t)
	for want, all := range map[int][]Consumer{1: nil, 2: {{Name: "workers"}}} {
		made := must[*Result](t)(create(t, store, &log{id: 5}, func(c *Creation) { c.Streams[0].Partitions[0].Consumers = all }))
		if got := must[*Manifest](t)(Load(t.Context(), store, made.ID)); got.Format != want {
			t.Errorf("format %d, want %d", got.Format, want)
		}
	}
}
