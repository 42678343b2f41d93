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

// formerLimits says which records a stream may have deleted under retention limits that have since been changed. A
// zero time means that there was no such limit.
type formerLimits struct {
	// An age or size limit may have deleted any record that was stored before this time.
	before time.Time

	// A limit on the number of records may have deleted those stored before counted, except for the newest ones.
	counted time.Time
	newest  uint64 // the lowest such limit
}

// formerLimits finds the earlier limits of a stream in the cluster's timeline of events.
func (c *Cluster) formerLimits(ctx context.Context, st *adminv1.Stream) (formerLimits, error) {
	request := &adminv1.ListEventsRequest{Kinds: []string{string(timeline.StreamChanged)}, PageSize: 1000}
	got, err := adminv1.NewEventServiceClient(c.Admin).ListEvents(ctx, request)
	return formerLimitsIn(got.GetEvents(), st.Name), err
}

// formerLimitsIn collects the earlier limits of one stream. events has the changes of all streams, the newest first.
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

// add takes into account that a setting had this value until the given time.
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

// dropBefore notes that any record from before t may have been deleted.
func (f *formerLimits) dropBefore(t time.Time) {
	if t.After(f.before) {
		f.before = t
	}
}

// keptFrom returns the offset below which the former limits may have deleted records. p maps times to offsets. end
// is the end offset of the partition that had the limits.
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
