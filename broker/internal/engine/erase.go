package engine

import (
	"context"
	"fmt"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/upkeep"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/internal/timeline"
)

// Erase begins to remove records of a stream from all replicas. From then on, no reader gets them. It refuses a stream
// that moves records to an object store.
//
// Even with an error, it returns the partitions in which the erasure has begun. Without an ID in e, the client cannot
// ask when the erasure has ended. The client needs the permission for all subjects of the stream, or for the filter.
func (c *Caller) Erase(ctx context.Context, e api.Erase) ([]api.Erasure, error) {
	en := c.engine
	st := en.Catalog.State().Streams[e.Stream]
	if st == nil {
		return nil, catalog.UnknownStream(fmt.Sprintf("#%d", e.Stream), "does not exist")
	}
	if err := c.mayErase(st, e.Subject); err != nil {
		return nil, err
	}
	begun, err := en.jobs.Erase(ctx, e)
	if !e.Check {
		c.Acted(auth.EraseRecords, st.Name, eraseDetails(&e, begun), err)
		c.recordErasure(st, len(begun) > 0)
	}
	return begun, err
}

// mayErase returns an error unless the client may erase all subjects of a stream, or the filter if there is one.
func (c *Caller) mayErase(st *catalog.Stream, filter string) error {
	subjects := st.AllSubjects()
	if filter != "" && !c.Could(auth.EraseRecords, st.Name, subjects...) {
		subjects = []string{filter}
	}
	return c.May(auth.EraseRecords, st.Name, subjects...)
}

// Remove hides records of a partition that this node leads from all readers. The client needs the same permission as
// for Erase, so the records must match the filter, or be dropped from the stream already. details is for the audit log.
// If erase is true, the records are also deleted from the disks without delay.
func (c *Caller) Remove(ctx context.Context, p *replica.Partition, filter, details string,
	records offsets.Set, erase bool) error {
	st := c.engine.LatestOf(p)
	if err := c.mayErase(st, filter); err != nil {
		return err
	}
	if start := p.Start(); erase && start > 0 { // a segment may have older records of these subjects
		records = offsets.Union(offsets.Set{{End: start}}, records)
	}
	err := p.Remove(records, erase)
	if err == nil {
		c.engine.replicas.AwaitFollowers(ctx, []*replica.Partition{p}) // they serve readers too
	}
	c.Acted(auth.EraseRecords, st.Name, details, err)
	c.recordErasure(st, err == nil)
	return err
}

// recordErasure adds an event to the timeline if an erasure has begun, whether or not a record matches. The event names
// neither the key nor the subject. Outside the admin API, clients delete records routinely, so those events are not
// repeated.
func (c *Caller) recordErasure(st *catalog.Stream, begun bool) {
	e := timeline.Event{
		Kind:    timeline.RecordsErased,
		User:    c.user(),
		Name:    st.Name,
		Streams: []timeline.Stream{{ID: st.ID, Name: st.Name}},
	}
	switch {
	case begun && c.unaudited: // the admin API
		c.engine.Timeline.Add(e)
	case begun:
		e.Kind = timeline.RecordsDeleted
		c.engine.Timeline.AddUnlessRepeated(e)
	}
}

// Jobs returns the node's background jobs, such as retention.
func (en *Engine) Jobs() *upkeep.Jobs { return en.jobs }

// eraseDetails describes an erasure for the audit log. A key is record data, so it says only whether there is one.
func eraseDetails(e *api.Erase, begun []api.Erasure) string {
	details := fmt.Sprintf("subject %q, by key %t", e.Subject, len(e.Key) > 0)
	for _, one := range begun {
		details += fmt.Sprintf(", partition %d below offset %d", one.Partition, one.Below)
	}
	return details
}

// Erasures returns the erasures of a stream that are not finished. unknown are the partitions without a leader.
func (en *Engine) Erasures(ctx context.Context, st *catalog.Stream) (found []api.Erasure, unknown []uint32) {
	return en.jobs.Erasures(ctx, st)
}
