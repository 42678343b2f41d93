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

	// A limit on the number of records was in force until countLimitEnd. It may have deleted the records stored before
	// that time, except for the newest lowestCountLimit ones.
	countLimitEnd    time.Time
	lowestCountLimit uint64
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
		if f.countLimitEnd.IsZero() || most < f.lowestCountLimit {
			f.lowestCountLimit = most
		}
		if until.After(f.countLimitEnd) {
			f.countLimitEnd = until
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
		kept, err = p.firstSince(ctx, f.before)
		if err != nil {
			return 0, err
		}
	}
	if f.countLimitEnd.IsZero() || end <= f.lowestCountLimit {
		return kept, nil
	}
	later, err := p.firstSince(ctx, f.countLimitEnd)
	return max(kept, min(later, end-f.lowestCountLimit)), err
}
