package consumers

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// ErrFormat means that this build cannot read a command or a snapshot. A newer one wrote it, or it is corrupt.
var ErrFormat = errors.New("consumers: unknown format")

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

func (d *decoder) byte() byte {
	if len(d.b) == 0 {
		d.fail("cut short")
		return 0
	}
	v := d.b[0]
	d.b = d.b[1:]
	return v
}

func (d *decoder) bool() bool {
	v := d.byte()
	if v > 1 {
		d.fail("%d is neither 0 nor 1", v)
	}
	return v == 1
}

// number reads a uvarint in its shortest form, so that a state has exactly one encoding.
func (d *decoder) number() uint64 {
	v, n := binary.Uvarint(d.b)
	padded := n > 1 && d.b[n-1] == 0
	if n <= 0 || padded {
		d.fail("bad number")
		return 0
	}
	d.b = d.b[n:]
	return v
}

func (d *decoder) number32() uint32 {
	v := d.number()
	if v > math.MaxUint32 {
		d.fail("%d exceeds 32 bits", v)
	}
	return uint32(v)
}

// count reads the length of a list. Each item has at least one byte.
func (d *decoder) count() int {
	n := d.number()
	if n > uint64(len(d.b)) {
		d.fail("%d items in %d bytes", n, len(d.b))
		return 0
	}
	return int(n)
}

func (d *decoder) string() string {
	n := d.count()
	s := string(d.b[:n])
	d.b = d.b[n:]
	return s
}

// ms reads a duration in milliseconds.
func (d *decoder) ms() time.Duration { return time.Duration(d.number32()) * time.Millisecond }

func appendString(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

func appendMs(b []byte, v time.Duration) []byte {
	return binary.AppendUvarint(b, uint64(min(max(v.Milliseconds(), 0), math.MaxUint32)))
}

// discardsBit in the byte of a consumer's kind stands for wire.ConsumerConfig.DiscardFailed.
const discardsBit = 0x80

func appendConfig(b []byte, c *wire.ConsumerConfig) []byte {
	kind := byte(c.Kind)
	if c.DiscardFailed {
		kind |= discardsBit
	}
	b = binary.AppendUvarint(append(b, kind), uint64(len(c.Filters)))
	for _, f := range c.Filters {
		b = appendString(b, f)
	}
	b = binary.AppendUvarint(appendMs(b, c.AckWait), uint64(c.MaxDeliveries))
	b = binary.AppendUvarint(b, uint64(len(c.Backoff)))
	for _, wait := range c.Backoff {
		b = appendMs(b, wait)
	}
	return appendMs(appendString(b, c.DeadLetter), c.Expire)
}

func (d *decoder) config() (c wire.ConsumerConfig) {
	kind := d.byte()
	c.Kind = wire.ConsumerKind(kind &^ discardsBit)
	c.DiscardFailed = kind&discardsBit != 0
	for range d.count() {
		c.Filters = append(c.Filters, d.string())
	}
	c.AckWait = d.ms()
	c.MaxDeliveries = d.number32()
	for range d.count() {
		c.Backoff = append(c.Backoff, d.ms())
	}
	c.DeadLetter = d.string()
	c.Expire = d.ms()
	return c
}

// appendFailure appends f. Its offset is written relative to base.
func appendFailure(b []byte, f *Failure, base uint64) []byte {
	b = binary.AppendUvarint(b, f.Offset-base)
	b = binary.AppendUvarint(b, f.Count)
	b = binary.AppendUvarint(b, uint64(f.Deliveries))
	b = binary.AppendUvarint(b, uint64(f.Due))
	rejected := byte(0)
	if f.Rejected {
		rejected = 1
	}
	return appendString(append(b, rejected), f.Reason)
}

func (d *decoder) failure(base uint64) Failure {
	f := Failure{
		Offset:     base + d.number(),
		Count:      d.number(),
		Deliveries: d.number32(),
		Due:        int64(d.number()),
		Rejected:   d.bool(),
		Reason:     d.string(),
	}
	overflows := f.Offset < base || f.Offset+f.Count < f.Offset
	impossible := f.Count == 0 || overflows || f.Due < 0
	if d.err == nil && impossible {
		d.fail("impossible failure of %d records from offset %d", f.Count, f.Offset)
	}
	return f
}

// span reads the start and the length of a range that is not empty.
func (d *decoder) span() Range {
	start := d.number()
	r := Range{start, start + d.number()}
	if d.err == nil && r.Empty() {
		d.fail("impossible range from offset %d", start)
	}
	return r
}

// appendRanges appends a set. The start of each range is written relative to the end of the one before.
func appendRanges(b []byte, s ranges) []byte {
	b = binary.AppendUvarint(b, uint64(len(s)))
	at := uint64(0)
	for _, r := range s {
		b = binary.AppendUvarint(b, r.Start-at)
		b = binary.AppendUvarint(b, r.End-r.Start)
		at = r.End
	}
	return b
}

func (d *decoder) ranges() (s ranges) {
	at := uint64(0)
	for range d.count() {
		relative := d.span()
		r := Range{at + relative.Start, at + relative.End}
		touches := len(s) > 0 && r.Start == at
		if d.err != nil || touches || r.End <= at {
			d.fail("impossible range after offset %d", at)
			return nil
		}
		s = append(s, r)
		at = r.End
	}
	return s
}
