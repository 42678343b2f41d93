package kafka

import (
	"fmt"

	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// namedOffsets has the offsets that one request names, each once.
type namedOffsets struct {
	find   finder
	byName map[topicPartition]*consume.Offset
}

type topicPartition struct {
	topic     string
	partition int32
}

func (c *conn) namedOffsets() *namedOffsets {
	return &namedOffsets{finder{conn: c}, make(map[topicPartition]*consume.Offset)}
}

// of returns the offset in a partition, and whether the request has named it before. It has an Err if the client cannot find the partition.
func (n *namedOffsets) of(topic string, partition int32) (o *consume.Offset, repeated bool) {
	key := topicPartition{topic, partition}
	if o := n.byName[key]; o != nil {
		return o, true
	}
	o = &consume.Offset{Partition: uint32(partition)}
	n.byName[key] = o
	var st *catalog.Stream
	o.Err = n.find.surely(func() (err error) {
		if st, err = n.find.stream(topic); err == nil && (partition < 0 || int(partition) >= len(st.Partitions)) {
			err = &wire.Error{Code: wire.CodeUnknownPart, Message: fmt.Sprintf("stream %q has %d partitions, none numbered %d", topic, len(st.Partitions), partition)}
		}
		return err
	})
	o.Stream = st
	return o, false
}

// open returns the offsets without an Err.
func (n *namedOffsets) open() (all []*consume.Offset) {
	for _, o := range n.byName {
		if o.Err == nil {
			all = append(all, o)
		}
	}
	return all
}
