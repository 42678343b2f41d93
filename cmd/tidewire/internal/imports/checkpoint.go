package imports

import (
	"encoding/binary"
	"slices"

	"github.com/cespare/xxhash/v2"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/proto/wire"
)

// mark identifies a line, and all lines of its stream before it.
type mark struct {
	line   uint64 // from 1; 0: none
	before uint64 // the chain of the lines before it
	hash   uint64
}

// chain returns the chain after the line.
func (m mark) chain() uint64 {
	var b [24]byte
	binary.LittleEndian.PutUint64(b[0:], m.before)
	binary.LittleEndian.PutUint64(b[8:], m.line)
	binary.LittleEndian.PutUint64(b[16:], m.hash)
	return xxhash.Sum64(b[:])
}

// checkpoint says that a partition has all its lines up to one. The package comment has its format.
type checkpoint struct {
	mark
	first   uint32
	layouts layouts
}

const (
	checkpointVersion    = 1
	checkpointFixedBytes = 21
)

func (c *checkpoint) encode() client.ImportProgress {
	b := binary.LittleEndian.AppendUint32([]byte{checkpointVersion}, c.first)
	b = binary.LittleEndian.AppendUint64(b, c.before)
	b = binary.LittleEndian.AppendUint64(b, c.hash)
	for _, l := range c.layouts {
		b = binary.LittleEndian.AppendUint16(binary.AppendUvarint(b, l.from), uint16(l.partitions))
	}
	return client.ImportProgress{Finished: c.line + 1, Digest: b}
}

// decodeCheckpoint returns false if the progress is not what encode returns.
func decodeCheckpoint(p client.ImportProgress) (c checkpoint, ok bool) {
	b := p.Digest
	if p.Finished < 2 || len(b) <= checkpointFixedBytes || b[0] != checkpointVersion {
		return c, false
	}
	c.line = p.Finished - 1
	c.first = binary.LittleEndian.Uint32(b[1:])
	c.before = binary.LittleEndian.Uint64(b[5:])
	c.hash = binary.LittleEndian.Uint64(b[13:])
	for b = b[checkpointFixedBytes:]; len(b) > 0; {
		from, n := binary.Uvarint(b)
		if n <= 0 || len(b) < n+2 || from > c.line {
			return c, false
		}
		known := len(c.layouts)
		c.layouts = c.layouts.with(from, uint32(binary.LittleEndian.Uint16(b[n:])))
		if len(c.layouts) == known || c.layouts[known].from != from {
			return c, false
		}
		b = b[n+2:]
	}
	return c, true
}

// layout says that from a line on, the lines are placed as in a stream with so many partitions.
type layout struct {
	from       uint64
	partitions uint32
}

// layouts are ascending in both fields, and the first is from line 0. They are never changed in place.
type layouts []layout

// maxLayouts fit into a digest. An import that has used them up keeps its last number of partitions.
const maxLayouts = 6

// with returns the layouts with one more, unless that would break their rules.
func (all layouts) with(from uint64, partitions uint32) layouts {
	if partitions == 0 || len(all) == maxLayouts {
		return all
	}
	if len(all) == 0 {
		return layouts{{from: 0, partitions: partitions}}
	}
	if last := all[len(all)-1]; from <= last.from || partitions <= last.partitions {
		return all
	}
	return append(slices.Clip(all), layout{from: from, partitions: partitions})
}

// upTo returns the layouts of the lines up to this one.
func (all layouts) upTo(line uint64) layouts {
	for len(all) > 0 && all[len(all)-1].from > line {
		all = all[:len(all)-1]
	}
	return all
}

// at returns the number of partitions for a line.
func (all layouts) at(line uint64) uint32 {
	all = all.upTo(line)
	return all[len(all)-1].partitions
}

// tagPartitions masks the bits of a tag that have the number of partitions.
const tagPartitions = 1<<13 - 1

const _ = uint(tagPartitions - wire.MaxPartitions) // compile-time: each number fits

func tagOf(hash uint64, partitions uint32) uint64 { return hash&^tagPartitions | uint64(partitions) }
