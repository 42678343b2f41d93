package kafka

import (
	"fmt"

	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// namedOffsets collects the offsets that one request refers to: one for each distinct topic and partition.
type namedOffsets struct {
	find   finder
	byName map[topicPartition]*consume.Offset
}

type topicPartition struct {
	topic     string
	partition int32
}

func (c *conn) namedOffsets() *namedOffsets {
	return &namedOffsets{find: finder{conn: c}, byName: make(map[topicPartition]*consume.Offset)}
}

// lookup returns the offset for a partition, and creates it on the first call. repeated says that the request has named
// the partition before. The offset has an Err if the client cannot find the partition.
func (n *namedOffsets) lookup(topic string, partition int32) (o *consume.Offset, repeated bool) {
	key := topicPartition{topic: topic, partition: partition}
	if o := n.byName[key]; o != nil {
		return o, true
	}
	o = &consume.Offset{Partition: uint32(partition)}
	n.byName[key] = o
	var st *catalog.Stream
	o.Err = n.find.withCurrentCatalog(func() (err error) {
		st, err = n.find.stream(topic)
		if err == nil && (partition < 0 || int(partition) >= len(st.Partitions)) {
			err = &wire.Error{
				Code:    wire.CodeUnknownPart,
				Message: fmt.Sprintf("stream %q has %d partitions, none numbered %d", topic, len(st.Partitions), partition),
			}
		}
		return err
	})
	o.Stream = st
	return o, false
}

// valid returns the offsets without an Err.
func (n *namedOffsets) valid() (all []*consume.Offset) {
	for _, o := range n.byName {
		if o.Err == nil {
			all = append(all, o)
		}
	}
	return all
}
