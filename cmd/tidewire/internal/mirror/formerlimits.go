package mirror

import (
	"context"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/text/units"
	"github.com/tidewire/tidewire/internal/timeline"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// clockSlack is how much the clock of a change may lag that of the nodes that have applied an age limit.
const clockSlack = time.Minute

// formerLimits says which records a stream may have dropped by limits that it has had. A zero time stands for none.
type formerLimits struct {
	before time.Time // any record that was stored before this time

	counted time.Time // and those before this time, unless they are among
	newest  uint64    // so many of the newest records
}

// formerLimits reads the changes of a stream from the timeline.
func (c *Cluster) formerLimits(ctx context.Context, st *adminv1.Stream) (formerLimits, error) {
	request := &adminv1.ListEventsRequest{Kinds: []string{string(timeline.StreamChanged)}, PageSize: 1000}
	got, err := adminv1.NewEventServiceClient(c.Admin).ListEvents(ctx, request)
	return formerLimitsIn(got.GetEvents(), st.Name), err
}

// formerLimitsIn looks through the changes of all streams, the newest first.
func formerLimitsIn(events []*adminv1.Event, stream string) (f formerLimits) {
	for _, e := range events {
		if slices.Contains(e.Streams, stream) {
			for _, c := range e.Changes {
				f.add(c.Field, c.Before, e.Time.AsTime())
			}
		}
	}
	if len(events) >= timeline.MostOfKind { // the cluster may have forgotten earlier changes
		f.dropBefore(events[timeline.MostOfKind-1].Time.AsTime())
	}
	return f
}

// add takes a value that a setting has had until some time.
func (f *formerLimits) add(setting, value string, until time.Time) {
	if value == "" {
		return
	}
	switch setting {
	case "max_age":
		if age, err := units.ParseDuration(value); err == nil && age > clockSlack {
			until = until.Add(clockSlack - age)
		}
		f.dropBefore(until)
	case "max_bytes": // the size of the stream at that time is not known
		f.dropBefore(until)
	case "max_records":
		most, err := units.ParseCount(value)
		if err != nil {
			f.dropBefore(until)
			return
		}
		if f.counted.IsZero() || most < f.newest {
			f.newest = most
		}
		if until.After(f.counted) {
			f.counted = until
		}
	}
}

func (f *formerLimits) dropBefore(t time.Time) {
	if t.After(f.before) {
		f.before = t
	}
}

// keptFrom returns the offset below which the limits may have deleted records. p tells the times of the records, and end
// is that of the partition that has had the limits.
func (f *formerLimits) keptFrom(ctx context.Context, p *heldPartition, end uint64) (kept uint64, err error) {
	if !f.before.IsZero() {
		if kept, err = p.firstSince(ctx, f.before); err != nil {
			return 0, err
		}
	}
	if f.counted.IsZero() || end <= f.newest {
		return kept, nil
	}
	later, err := p.firstSince(ctx, f.counted)
	return max(kept, min(later, end-f.newest)), err
}
