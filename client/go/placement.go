package client

import (
	"context"
	"fmt"

	"github.com/tidewire/tidewire/proto/wire"
)

// Placement says which partition gets a message. With the zero value, a hash of the key decides, or of the subject if
// there is no key.
//
// A compacted stream or KV bucket with several partitions needs all records of a key in one of them. There, any other
// Placement fails with ErrUnsupported.
type Placement struct {
	named, spread bool
	number        uint32
}

// ToPartition places a message in partition n, counted from 0, whatever its key is. If the stream has no such partition,
// the error is ErrUnknownPartition.
func ToPartition(n uint32) Placement { return Placement{named: true, number: n} }

// Spread places messages in the partitions in turn, so they have no order. If a message has an ID, a hash of the ID
// decides instead, so that deduplication works. A message with a Key or a Condition fails with ErrMalformed.
func Spread() Placement { return Placement{spread: true} }

// PartitionAmong returns the partition that gets the message in a stream with this number of partitions. With Spread,
// the message needs an ID.
func (m *Message) PartitionAmong(partitions uint32) uint32 {
	switch {
	case m.Placement.named:
		return m.Placement.number
	case m.Placement.spread:
		return wire.PartitionOf(m.ID, nil, partitions)
	}
	return wire.PartitionOf(m.Subject, m.Key, partitions)
}

// takesPlacementsOf reports whether a partition number that was meant for another stream also fits this one.
func (st *stream) takesPlacementsOf(other *stream) bool {
	return !st.compacted.Load() && len(*st.producers.Load()) == len(*other.producers.Load())
}

// placed returns the producer for a message whose Placement is not zero. t may be nil.
func (c *Client) placed(ctx context.Context, st *stream, m *Message, t *terms) (*producer, error) {
	at := m.Placement
	if at.named && uint64(at.number) >= uint64(len(*st.producers.Load())) { // the stream may have grown
		if _, err := c.askStreamOf(ctx, m.Subject, false); err != nil {
			return nil, err
		}
		if st.deleted.Load() {
			return c.producerOf(ctx, m, t)
		}
	}
	producers := *st.producers.Load()
	conditional := t != nil && t.needsOwnBatch()
	needsOnePartition := len(m.Key) > 0 || conditional
	n := uint32(len(producers))
	switch {
	case at.number >= n:
		return nil, &Error{
			Code:         wire.CodeUnknownPart,
			Value:        uint64(n),
			Stream:       st.name,
			Partition:    at.number,
			HasPartition: true,
			Message:      fmt.Sprintf("stream %s has no partition %d: its partitions are 0 to %d", st.name, at.number, n-1),
		}
	case at.spread && needsOnePartition:
		return nil, &Error{
			Code:    wire.CodeMalformed,
			Message: "a message with a key or a condition cannot be spread, because both apply within one partition",
		}
	case st.compacted.Load() && n > 1:
		return nil, &Error{
			Code:    wire.CodeUnsupported,
			Message: fmt.Sprintf("stream %s is compacted, so only the key can choose the partition", st.name),
		}
	case at.named || m.ID != "":
		return producers[m.PartitionAmong(n)], nil
	default:
		return producers[st.spread.Add(1)%uint64(n)], nil
	}
}
