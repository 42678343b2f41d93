package engine

import (
	"context"
	"fmt"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/admin"
	"github.com/tidewire/tidewire/cluster"
)

// Erase begins to remove records of a stream from all replicas; see admin.Erasures. From then on, no reader gets them. It refuses a stream that
// moves records to an object store.
//
// Without an ID, the client cannot ask when the erasure has ended.
// The client needs the right for all subjects of the stream, or for the filter.
func (c *Caller) Erase(ctx context.Context, e admin.Erase) ([]admin.Erasure, error) {
	en := c.engine
	st := en.Catalog.State().Streams[e.Stream]
	if st == nil {
		return nil, cluster.UnknownStream(fmt.Sprintf("#%d", e.Stream), "does not exist")
	}
	subjects := st.AllSubjects()
	if e.Subject != "" && en.guard.Decide(&c.known, &c.id, auth.EraseRecords, st.Name, subjects) != nil {
		subjects = []string{e.Subject}
	}
	if err := c.May(auth.EraseRecords, st.Name, subjects...); err != nil {
		return nil, err
	}
	begun, err := en.keeper.Erase(ctx, e)
	if !e.Check {
		c.Acted(auth.EraseRecords, st.Name, eraseDetails(&e, begun), err)
	}
	return begun, err
}

// eraseDetails says for the audit log what an erasure concerns. A key is a part of a record, so it says only that there is one.
func eraseDetails(e *admin.Erase, begun []admin.Erasure) string {
	details := fmt.Sprintf("subject %q, by key %t", e.Subject, len(e.Key) > 0)
	for _, one := range begun {
		details += fmt.Sprintf(", partition %d below offset %d", one.Partition, one.Below)
	}
	return details
}

// Erasures returns the erasures of a stream that are not finished; see admin.Erasures.
func (en *Engine) Erasures(ctx context.Context, st *cluster.Stream) (found []admin.Erasure, unknown []uint32) {
	return en.keeper.Erasures(ctx, st)
}
