package wire

import "encoding/binary"

// Poll is the body of POLL, with which a queue worker learns that it has received all records that are ready. The worker
// sends it on its Corr. The node echoes the last POLL when it has no more records that the worker can get now.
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
