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
	Prepare(p *Partition, q *wire.Consume, who Applicant) (ready bool, err error)
	// Configure creates or changes the consumer, if needed. If it has tried to change one that exists, changed
	// describes the change in words. It blocks, so it must not be called on an event loop.
	Configure(ctx context.Context, p *Partition, q *wire.Consume, who Applicant) (changed string, err error)
	// Declare creates or updates a consumer without joining it. It is idempotent. An update names its consumer by q.ID,
	// and keeps the filters if q has none. Without an ID, it means the local consumer that the streams have.
	Declare(ctx context.Context, streams []*catalog.Stream, q *wire.Consume, who Applicant) error
	// Holders returns the consumers that hold the name of q in a stream, also if no partition there has them.
	Holders(ctx context.Context, st *catalog.Stream, q *wire.Consume, who Applicant) ([]wire.ConsumerConfig, error)
	// MayCapture returns an error if adding these subjects to a stream would merge two consumers with the same name.
	MayCapture(ctx context.Context, st *catalog.Stream, added []string) error
	// DeclareWaiting creates or finds the consumer of a member whose filters match no stream yet.
	DeclareWaiting(ctx context.Context, q *wire.Consume, who Applicant) (_ wire.Stored, changed string, err error)
	// Change seeks, pauses or removes the consumer with c.ID. After a seek, it returns the partitions that have
	// answered.
	Change(ctx context.Context, c *api.ConsumerChange, who Applicant) ([]api.ConsumerState, error)
	// Leave removes a stream from the consumer that reads it under this name, if there is one.
	Leave(ctx context.Context, name string, st *catalog.Stream) error
	// FitKafka makes the consumer with this name read all of the stream, and never expire. changed describes the change
	// in words.
	FitKafka(ctx context.Context, name string, st *catalog.Stream) (changed string, err error)
}

// Prepare decides whether a client can use a consumer in this partition as it asks; see Definer.Prepare.
func (p *Partition) Prepare(q *wire.Consume, who Applicant) (ready bool, err error) {
	return p.node.Definer.Prepare(p, q, who)
}

// Configure creates or changes the consumer that a client asks for in this partition; see Definer.Configure.
func (p *Partition) Configure(ctx context.Context, q *wire.Consume, who Applicant) (changed string, err error) {
	return p.node.Definer.Configure(ctx, p, q, who)
}

// MayCapture returns an error if giving the stream these subjects would merge two consumers with the same name.
func (cs *Consumers) MayCapture(ctx context.Context, st *catalog.Stream, subjects []string) error {
	added := slices.DeleteFunc(slices.Clone(subjects), func(s string) bool { return slices.Contains(st.AllSubjects(), s) })
	if len(added) == 0 {
		return nil
	}
	return cs.Definer.MayCapture(ctx, st, added)
}
