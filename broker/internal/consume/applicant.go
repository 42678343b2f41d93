package consume

import (
	"context"

	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
)

// Applicant describes a client that asks to create, change or join a consumer: its identity and its permissions.
type Applicant struct {
	ID       auth.Identity
	May      scope.Rights
	ByRules  bool // ACLs apply, so clients may have different permissions
	ReadsAll bool // the client may read every subject

	// MayShare returns an error if the client must not use the name in a stream because of a Kafka group. It may be nil.
	MayShare func(name string, st *catalog.Stream) error
	// Reserve counts a new consumer against the user's limit; see engine.Caller.Reserve. It may be nil.
	Reserve func(ctx context.Context, l auth.Limit, name string) (made func(), err error)
	// NameIsFree says that no consumer of another stream is known to hold the name, so streams that do not answer can
	// be ignored.
	NameIsFree bool

	Intent scope.Intent
}

// CheckShare calls MayShare for each stream, and returns the first error.
func (who *Applicant) CheckShare(name string, streams ...*catalog.Stream) error {
	if who.MayShare == nil {
		return nil
	}
	for _, st := range streams {
		if err := who.MayShare(name, st); err != nil {
			return err
		}
	}
	return nil
}

// ReserveConsumer counts a new consumer against the user's limit of consumers. Without Reserve, there is no limit.
func (who *Applicant) ReserveConsumer(ctx context.Context, name string) (made func(), err error) {
	if who.Reserve == nil {
		return func() {}, nil
	}
	return who.Reserve(ctx, auth.Consumers, name)
}
