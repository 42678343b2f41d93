package wire

import "encoding/binary"

// Lag is the body of LAG. It asks for the lag of a consumer in one partition. BACKLOG answers it.
//
//	Member uvarint
type Lag struct {
	Member uint32 // the Corr of a CONSUME on this connection
}

// AppendTo appends a LAG frame.
func (l Lag) AppendTo(dst []byte, corr uint32) []byte {
	dst, at := begin(dst, OpLag, 0, corr)
	return end(binary.AppendUvarint(dst, uint64(l.Member)), at)
}

// Decode decodes the body of a LAG.
func (l *Lag) Decode(body []byte) error {
	d := decoder{what: "LAG", b: body}
	l.Member = d.uvarint32("member")
	return d.done()
}

// Backlog is the body of BACKLOG.
//
//	Committed uvarint | HighWatermark uvarint | Records uvarint | Oldest uvarint | AtMost u8
type Backlog struct {
	Committed     uint64 // all records below this offset are committed or acked
	HighWatermark uint64
	Records       uint64 // that match the filters, and are not committed or acked
	Oldest        uint64 // when the first of them was stored or became due, Unix ms; 0: none, or not known
	AtMost        bool   // Records is an upper bound
}

// AppendTo appends a BACKLOG frame.
func (b Backlog) AppendTo(dst []byte, corr uint32) []byte {
	dst, at := begin(dst, OpBacklog, 0, corr)
	for _, n := range []uint64{b.Committed, b.HighWatermark, b.Records, b.Oldest} {
		dst = binary.AppendUvarint(dst, n)
	}
	if b.AtMost {
		return end(append(dst, 1), at)
	}
	return end(append(dst, 0), at)
}

// Decode decodes the body of a BACKLOG.
func (b *Backlog) Decode(body []byte) error {
	d := decoder{what: "BACKLOG", b: body}
	b.Committed = d.uvarint("committed")
	b.HighWatermark = d.uvarint("high watermark")
	b.Records = d.uvarint("records")
	b.Oldest = d.uvarint("oldest")
	atMost := d.u8("at most")
	b.AtMost = atMost == 1
	if atMost > 1 {
		d.fail("at most is %d, not 0 or 1", atMost)
	}
	return d.done()
}
