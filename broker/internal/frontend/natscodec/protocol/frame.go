package protocol

import (
	"encoding/binary"

	"github.com/tidewire/tidewire/proto/wire"
)

// Routes carry frames. A frame is an operation with seven fields, of which any may be empty. Integers are little-endian:
//
//	0      1                        29
//	+------+------------------------+---------+-------+-------+-------+-----+------+------+
//	| verb | seven lengths, u32     | subject | shown | reply | queue | sid | head | data |
//	+------+------------------------+---------+-------+-------+-------+-----+------+------+
//
//	2  a message: for one member of the group queue, or without queue for all plain subscribers of the receiving node. With only a sid:
//	   the sending node has a record for that subscription which its client may not read
//	3  a client of the sending node subscribes to the filter subject; sid names the subscription. With rules, head has the
//	   identity of the client as JSON
//	4  the subscription sid has ended
//	5  ping; data is the address at which clients reach the sending node, if it announces one, and sid the version of its
//	   ACLs and tokens
//	6  pong: the node has served all frames before a ping
//	7  as 2, but the sending node has passed the message on, and the receiving node must not do so again
//
// Any other verb ends the route, and so do fields with more than maxFrame bytes together.
const (
	frameFields = 7
	frameHeader = 1 + 4*frameFields
	// MaxFrame has room for the largest record of a native client.
	MaxFrame = wire.MaxFrameLimit
)

func (o *Operation) fields() [frameFields]*[]byte {
	return [...]*[]byte{&o.Subject, &o.Shown, &o.Reply, &o.Queue, &o.SID, &o.Head, &o.Data}
}

func AppendFrame(b []byte, o *Operation) []byte {
	return append(append(AppendFrameStart(b, o), o.Head...), o.Data...)
}

// AppendFrameStart appends all that comes before Head and Data.
func AppendFrameStart(b []byte, o *Operation) []byte {
	b = append(b, byte(o.Verb))
	for _, f := range o.fields() {
		b = binary.LittleEndian.AppendUint32(b, uint32(len(*f)))
	}
	fields := o.fields()
	for _, f := range fields[:frameFields-2] {
		b = append(b, *f...)
	}
	return b
}

// ParseFrame does what parse does, for a frame.
func ParseFrame(b []byte, o *Operation) (n int, err error) {
	if len(b) < frameHeader {
		return frameHeader, ErrShort
	}
	*o = Operation{Verb: Verb(b[0])}
	if o.Verb < VerbPub || o.Verb > VerbPassed {
		return 0, ErrUnknown
	}
	length := func(field int) int64 { return int64(binary.LittleEndian.Uint32(b[1+4*field:])) }
	total := int64(0)
	for i := range frameFields {
		total += length(i)
	}
	if total > MaxFrame {
		return 0, ErrPayload
	}
	n = frameHeader + int(total)
	if len(b) < n {
		return n, ErrShort
	}
	rest := b[frameHeader:n]
	for i, f := range o.fields() {
		*f, rest = rest[:length(i)], rest[length(i):]
	}
	return n, nil
}
