package engine

import (
	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// Stream returns the living stream with this name, as far as this node knows. A client without a right to it does not learn whether it exists.
func (c *Caller) Stream(state *cluster.State, name string) (*cluster.Stream, error) {
	if err := wire.ValidStreamName(name); err != nil {
		return nil, err
	}
	if err := c.May(auth.Describe, name, access.SubjectsOf(state, name)...); err != nil {
		return nil, err
	}
	st := state.Stream(name)
	if st == nil {
		return nil, cluster.UnknownStream(name, "does not exist: create it, or see the list of streams")
	}
	return st, nil
}

// CatalogMayLag reports whether an error may only mean that this node does not know yet what another one has changed a moment ago: it may have
// made the stream or given it more partitions, or given out the producer's id.
func CatalogMayLag(code wire.Code) bool {
	switch code {
	case wire.CodeUnknownStream, wire.CodeUnknownPart, wire.CodeStaleMap, wire.CodeNoDeadLetters, wire.CodeProducerExpired:
		return true
	}
	return false
}
