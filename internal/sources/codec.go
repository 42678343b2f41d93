package sources

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/proto/wire"
)

// ErrFormat means that this build cannot read the bytes. A newer one wrote them, or they are corrupt.
var ErrFormat = errors.New("sources: unknown format")

const (
	// The first byte of an encoded Key.
	keyConsumer = 1
	keyImport   = 2

	// The smallest encoded sizes.
	minKeyBytes = 4
	minPinBytes = 11
)

func (k Key) append(b []byte) []byte {
	if k.IsImport() {
		return append(append(b, keyImport), k.Import[:]...)
	}
	b = appendString(appendString(append(b, keyConsumer), k.Consumer), k.Stream)
	return binary.AppendUvarint(b, uint64(k.Partition))
}

func appendString(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

func appendSet(b []byte, s offsets.Set) []byte {
	b = binary.AppendUvarint(b, uint64(len(s)))
	end := uint64(0)
	for _, r := range s {
		b = binary.AppendUvarint(binary.AppendUvarint(b, r.Start-end), r.End-r.Start)
		end = r.End
	}
	return b
}

// decoder reads fields from the front of b. After the first error, all further fields are zero.
type decoder struct {
	b   []byte
	err error
}

func (d *decoder) fail(format string, args ...any) {
	if d.err == nil {
		d.err = fmt.Errorf("%w: %s", ErrFormat, fmt.Sprintf(format, args...))
	}
	d.b = nil
}

// done returns the first error. It is one if bytes are left.
func (d *decoder) done() error {
	if len(d.b) > 0 {
		d.fail("%d bytes after the end", len(d.b))
	}
	return d.err
}

func (d *decoder) number() uint64 {
	v, n := binary.Uvarint(d.b)
	if n <= 0 {
		d.fail("bad number")
		return 0
	}
	d.b = d.b[n:]
	return v
}

// below reads a number that must be below a limit.
func (d *decoder) below(limit uint64) uint64 {
	v := d.number()
	if v >= limit {
		d.fail("%d is not below %d", v, limit)
		return 0
	}
	return v
}

// sequence reads a sequence that is written relative to base.
func (d *decoder) sequence(base uint64) uint64 { return base + d.below(wire.MaxSequence+1-base) }

// count reads the length of a list whose items have at least size bytes.
func (d *decoder) count(size int) int { return int(d.below(uint64(len(d.b)/size) + 1)) }

// take returns the next n bytes, or zeros after an error.
func (d *decoder) take(n int) []byte {
	if len(d.b) < n {
		d.fail("cut short")
		return make([]byte, n)
	}
	field := d.b[:n]
	d.b = d.b[n:]
	return field
}

func (d *decoder) tag() uint64 { return binary.LittleEndian.Uint64(d.take(8)) }

func (d *decoder) name() string { return string(d.take(int(d.below(wire.MaxText + 1)))) }

func (d *decoder) digest() string { return string(d.take(int(d.below(wire.MaxDigest + 1)))) }

func (d *decoder) key() (k Key) {
	switch kind := d.number(); kind {
	case keyConsumer:
		k = Key{Consumer: d.name(), Stream: d.name(), Partition: uint32(d.below(wire.MaxPartitions))}
	case keyImport:
		k.Import = wire.ID(d.take(wire.IDBytes))
	default:
		d.fail("a source of kind %d", kind)
	}
	return k
}

func (d *decoder) set() (s offsets.Set) {
	for range d.count(2) {
		start := s.End() + d.below(math.MaxUint64-s.End())
		s.Append(offsets.Range{Start: start, End: start + d.below(math.MaxUint64-start)})
	}
	return s
}
