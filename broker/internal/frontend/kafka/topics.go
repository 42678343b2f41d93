package kafka

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

var errTopicName = refused(kerr.InvalidTopicException,
	"A name has 1 to 128 characters of A-Z a-z 0-9 _ - and dots between them.")

// finder looks up the streams and partitions of one request. This node's catalog may lag. So before the finder reports
// that something does not exist, it confirms that the catalog is current, at most once for the request.
type finder struct {
	*conn
	confirmed  bool
	confirmErr error // why the catalog is not confirmed
}

// withCurrentCatalog calls find. If find fails in a way that a lagging catalog could cause, it confirms the catalog and
// calls find again.
func (f *finder) withCurrentCatalog(find func() error) error {
	err := find()
	if err == nil || !f.server.Clustered || !env.CatalogMayLag(f.server.CodeOf(err)) {
		return err
	}
	if !f.confirmed {
		ctx, cancel := context.WithTimeout(f.server.reading, replica.ConfirmTime)
		defer cancel()
		f.confirmed = true
		f.confirmErr = f.server.Catalog.Confirm(ctx)
		err = find()
	}
	if err != nil && f.confirmErr != nil {
		return errCutOff
	}
	return err
}

var errCutOff = &wire.Error{
	Code:    wire.CodeNotLeader,
	Bits:    wire.ErrorRetriable,
	Message: "this node reaches no leader, and may be stale: ask another node",
}

// stream returns the stream of a topic.
func (f *finder) stream(topic string) (st *catalog.Stream, err error) {
	err = f.withCurrentCatalog(func() error {
		st, err = f.caller.Stream(f.server.Catalog.State(), topic)
		return err
	})
	if errors.Is(err, wire.ErrName) {
		err = errTopicName
	}
	return st, err
}

// partition returns this node's replica of a partition.
func (f *finder) partition(topic string, number int32) (p *replica.Partition, err error) {
	st, err := f.stream(topic)
	if err != nil {
		return nil, err
	}
	err = f.withCurrentCatalog(func() error {
		p, err = f.server.replicas.Find(st.ID, uint32(number))
		return err
	})
	return p, err
}

// mayRead returns an error unless the client may read all records that a partition has at present.
func (c *conn) mayRead(p *replica.Partition) error {
	return c.caller.May(auth.Read, "", c.server.engine.LatestOf(p).AllSubjects()...)
}
