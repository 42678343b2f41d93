package consume

import (
	"context"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// Definer creates and changes consumers in the catalog. Package define implements it.
type Definer interface {
	// Prepare decides whether a client can use a consumer as it asks. Unless ready is true, Configure has to run before
	// Partition.Join. Whichever runs last sets q.ID to the consumer that the client may join.
	Prepare(a *Partition, q *wire.Consume, who Applicant) (ready bool, err error)
	// Configure creates or changes the consumer, if needed. If it has tried to change one that exists, changed says how,
	// in words. It must not be called on a loop.
	Configure(ctx context.Context, a *Partition, q *wire.Consume, who Applicant) (changed string, err error)
	// Declare creates or updates a consumer without joining it. It is idempotent. An update names its consumer by q.ID, and
	// keeps the filters if q has none. Without an ID, it means the local consumer that the streams have.
	Declare(ctx context.Context, streams []*catalog.Stream, q *wire.Consume, who Applicant) error
	// Holders returns the consumers that hold the name of q in a stream, also if no partition there has them.
	Holders(ctx context.Context, st *catalog.Stream, q *wire.Consume, who Applicant) ([]wire.ConsumerConfig, error)
	// MayCapture returns an error if a stream with these added subjects would make one consumer of two.
	MayCapture(ctx context.Context, st *catalog.Stream, added []string) error
	// DeclareWaiting is Configure for a member whose filters match no stream.
	DeclareWaiting(ctx context.Context, q *wire.Consume, who Applicant) (_ wire.Stored, changed string, err error)
	// Change seeks, pauses or removes the consumer with c.ID. After a seek, it returns the partitions that have answered.
	Change(ctx context.Context, c *api.ConsumerChange, who Applicant) ([]api.ConsumerState, error)
	// Leave removes a stream from the consumer that reads it under this name, if there is one.
	Leave(ctx context.Context, name string, st *catalog.Stream) error
	// FitKafka makes that consumer read all of the stream, and never expire. changed says in words what it has changed.
	FitKafka(ctx context.Context, name string, st *catalog.Stream) (changed string, err error)
}

// Prepare is Definer.Prepare.
func (a *Partition) Prepare(q *wire.Consume, who Applicant) (ready bool, err error) {
	return a.consumers.Definer.Prepare(a, q, who)
}

// Configure is Definer.Configure.
func (a *Partition) Configure(ctx context.Context, q *wire.Consume, who Applicant) (changed string, err error) {
	return a.consumers.Definer.Configure(ctx, a, q, who)
}

// MayCapture is Definer.MayCapture for all subjects that a stream is to have.
func (cs *Consumers) MayCapture(ctx context.Context, st *catalog.Stream, subjects []string) error {
	added := slices.DeleteFunc(slices.Clone(subjects), func(s string) bool { return slices.Contains(st.AllSubjects(), s) })
	if len(added) == 0 {
		return nil
	}
	return cs.Definer.MayCapture(ctx, st, added)
}
