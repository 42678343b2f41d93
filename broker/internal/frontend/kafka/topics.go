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

var errTopicName = refused(kerr.InvalidTopicException, "A name has 1 to 128 characters of A-Z a-z 0-9 _ - and dots between them.")

// finder finds the streams and partitions of one request. Before it says that one does not exist, it confirms the catalog, once for the request.
type finder struct {
	*conn
	confirmed bool
	doubt     error // why the catalog is not confirmed
}

// surely calls find. If its error may be out of date, it calls it again with the newest catalog.
func (f *finder) surely(find func() error) error {
	err := find()
	if err == nil || !f.server.Clustered || !env.CatalogMayLag(f.server.CodeOf(err)) {
		return err
	}
	if !f.confirmed {
		ctx, cancel := context.WithTimeout(f.server.reading, replica.ConfirmTime)
		defer cancel()
		f.confirmed = true
		f.doubt = f.server.Catalog.Confirm(ctx)
		err = find()
	}
	if err != nil && f.doubt != nil {
		return errCutOff
	}
	return err
}

var errCutOff = &wire.Error{Code: wire.CodeNotLeader, Bits: wire.ErrorRetriable, Message: "this node reaches no leader, and may be stale: ask another node"}

// stream returns the stream of a topic.
func (f *finder) stream(topic string) (st *catalog.Stream, err error) {
	err = f.surely(func() error {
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
	err = f.surely(func() error {
		p, err = f.server.replicas.Find(st.ID, uint32(number))
		return err
	})
	return p, err
}

// mayRead returns an error unless the client may read all records that a partition has at present.
func (c *conn) mayRead(p *replica.Partition) error {
	return c.caller.May(auth.Read, "", c.server.engine.LatestOf(p).AllSubjects()...)
}
