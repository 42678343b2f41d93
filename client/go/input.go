package client

import (
	"encoding/binary"
	"hash/fnv"
	"strconv"

	"github.com/tidewire/tidewire/proto/wire"
)

// Input identifies a record that a consumer has delivered, as the origin of results. Forward uses it. A gateway needs
// it if the results come back in another call.
type Input struct {
	Source wire.Source // its Generation is 0 if the node knows no sources
	Offset uint64
	Stored int64 // Unix ms. After a restore from a backup, another record can have the offset, but not the time
}

// Input returns the identity of the record.
func (d Delivery) Input() Input {
	if d.session == nil {
		return Input{}
	}
	m := d.session.p.m
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.inputLocked(&d.Record)
}

// Input returns the identity of a record that the consumer has yielded.
func (c *Consumer) Input(r Record) Input {
	c.m.mu.Lock()
	defer c.m.mu.Unlock()
	return c.m.inputLocked(&r)
}

func (m *member) inputLocked(r *Record) Input {
	in := Input{
		Source: wire.Source{Consumer: m.request.Consumer, Stream: r.streamID, Partition: r.Partition},
		Offset: r.Offset,
		Stored: r.stored,
	}
	if p := m.parts[partitionKey{r.streamID, r.Partition}]; p != nil {
		in.Source.Generation = p.sourceGeneration
	}
	return in
}

// Result returns m as the result with this index, from 0. Publishing it stores it once, as long as the record is
// unfinished. After that it is a duplicate, or fails with ErrSourceFinished. A message with an ID stays as it is.
func (in Input) Result(index int, m Message) Message {
	if m.ID != "" {
		return m
	}
	m.ID = in.resultID(index)
	if in.Source.Generation != 0 {
		m.Origin = new(in.origin(index, m.Subject))
	}
	return m
}

// origin returns the origin of a result. Its tag depends on no id that the cluster assigns, so it stays the same in a
// restored stream.
func (in Input) origin(index int, subject string) Origin {
	var fixed [16]byte
	binary.LittleEndian.PutUint64(fixed[:], uint64(in.Stored))
	binary.LittleEndian.PutUint64(fixed[8:], uint64(index))
	tag := fnv.New64a()
	_, _ = tag.Write(fixed[:])
	_, _ = tag.Write([]byte(subject))
	return Origin{Source: in.Source, Sequence: in.Offset, Tag: tag.Sum64()}
}

// resultID returns CONSUMER/STREAM/PARTITION/OFFSET/STORED/INDEX. The id covers what a source does not: a seek, and
// workers or nodes that know no sources.
func (in Input) resultID(index int) string {
	id := append(make([]byte, 0, 128), in.Source.Consumer...)
	for _, n := range [...]uint64{in.Source.Stream, uint64(in.Source.Partition), in.Offset, uint64(in.Stored), uint64(index)} {
		id = strconv.AppendUint(append(id, '/'), n, 10)
	}
	return string(id)
}
