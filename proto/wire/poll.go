package wire

import "encoding/binary"

// Poll is the body of POLL. A worker sends it on its Corr. The node sends the last one back when the queue has no more
// records that the worker can get now.
//
//	Number uvarint
type Poll struct {
	Number uint64 // the worker chooses it
}

// AppendTo appends a POLL frame; corr is the member.
func (p Poll) AppendTo(dst []byte, corr uint32) []byte {
	dst, at := begin(dst, OpPoll, 0, corr)
	return end(binary.AppendUvarint(dst, p.Number), at)
}

// Decode decodes the body of a POLL.
func (p *Poll) Decode(body []byte) error {
	d := decoder{what: "POLL", b: body}
	p.Number = d.uvarint("number")
	return d.done()
}
