package rpc

import "encoding/binary"

// unpacker reads fields from the front of a message. Fields after the end are zero, and done then returns an error.
type unpacker struct {
	b   []byte
	bad bool // a field was missing or invalid
}

// take returns the next n bytes, without copying them.
func (d *unpacker) take(n uint64) []byte {
	if n > uint64(len(d.b)) {
		d.b = nil
		d.bad = true
		return nil
	}
	p := d.b[:n:n]
	d.b = d.b[n:]
	return p
}

func (d *unpacker) u64() uint64 {
	if p := d.take(8); p != nil {
		return binary.LittleEndian.Uint64(p)
	}
	return 0
}

func (d *unpacker) u32() uint32 {
	if p := d.take(4); p != nil {
		return binary.LittleEndian.Uint32(p)
	}
	return 0
}

func (d *unpacker) u8() uint8 {
	if p := d.take(1); p != nil {
		return p[0]
	}
	return 0
}

func (d *unpacker) bool() bool {
	v := d.u8()
	d.bad = d.bad || v > 1
	return v == 1
}

// done returns an error if a field was bad, or if bytes are left. kind is that of the message.
func (d *unpacker) done(kind uint8) error {
	if d.bad || len(d.b) != 0 {
		return Malformed("message", "kind %d has a wrong size or an invalid value", kind)
	}
	return nil
}

// AppendUint64s appends values in little-endian order.
func AppendUint64s(b []byte, values ...uint64) []byte {
	for _, v := range values {
		b = binary.LittleEndian.AppendUint64(b, v)
	}
	return b
}

func appendBool(b []byte, v bool) []byte {
	if v {
		return append(b, 1)
	}
	return append(b, 0)
}
