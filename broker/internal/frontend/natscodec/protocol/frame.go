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
// The verbs are:
//
//	2  VerbPub: a message for one member of the queue group, or, without queue, for all plain subscribers of the
//	   receiving node. With only a sid, it says that the sender has withheld a record from that subscription.
//	3  VerbSub: a client of the sender subscribes to the filter in subject; sid names the subscription. With ACLs, head
//	   has the identity of the client as JSON.
//	4  VerbUnsub: the subscription sid has ended.
//	5  VerbPing: data and head have the sender's addresses for internal and external clients, if it announces them.
//	   sid has the version of its ACLs and tokens.
//	6  VerbPong: the sender has served all frames before a ping.
//	7  VerbPassed: like 2, but the sender has passed the message on, and the receiver must not do so again.
//
// Any other verb ends the route, and so do fields with more than MaxFrame bytes together.
const (
	frameFields = 7
	frameHeader = 1 + 4*frameFields
	// MaxFrame has room for the largest record of a native client.
	MaxFrame = wire.MaxFrameLimit
)

func (o *Operation) fields() [frameFields]*[]byte {
	return [...]*[]byte{&o.Subject, &o.Shown, &o.Reply, &o.Queue, &o.SID, &o.Head, &o.Data}
}

// AppendFrame appends the frame of an operation.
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

// ParseFrame parses the frame at the start of b into o, whose fields alias b, and returns the frame's size.
// With ErrShort, n is how many bytes b must have before the next call.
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
		*f = rest[:length(i)]
		rest = rest[length(i):]
	}
	return n, nil
}
