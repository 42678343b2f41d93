package consume

import (
	"context"

	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
)

// Applicant is a client that asks to use a consumer.
type Applicant struct {
	ID       auth.Identity
	May      scope.Rights
	ByRules  bool // clients may have different rights
	ReadsAll bool // the client may read every subject

	// MayShare returns an error if the client must not use the name in a stream because of a Kafka group. It may be nil.
	MayShare func(name string, st *catalog.Stream) error
	// Reserve is engine.Caller.Reserve. It may be nil.
	Reserve func(ctx context.Context, l auth.Limit, name string) (made func(), err error)
	// NameIsFree says that no consumer is known to hold the name from another stream, so silent streams do not count.
	NameIsFree bool

	Intent scope.Intent
}

// CheckShare is MayShare for several streams.
func (who *Applicant) CheckShare(name string, streams ...*catalog.Stream) (err error) {
	for i := 0; i < len(streams) && err == nil && who.MayShare != nil; i++ {
		err = who.MayShare(name, streams[i])
	}
	return err
}

// ReserveConsumer is Reserve for a new consumer.
func (who *Applicant) ReserveConsumer(ctx context.Context, name string) (made func(), err error) {
	if who.Reserve == nil {
		return func() {}, nil
	}
	return who.Reserve(ctx, auth.Consumers, name)
}
