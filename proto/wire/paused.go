package wire

// Paused is the body of PAUSED, in which a member says whether its application has paused the partition. The node needs
// that to distinguish a paused member from one that hangs. With Consume.Shared, the node also gives the partition's
// share of the budget to the member's other partitions.
//
//	Paused u8: 0 or 1
type Paused struct{ Paused bool }

// AppendTo appends a PAUSED frame; corr is the member.
func (p Paused) AppendTo(dst []byte, corr uint32) []byte {
	dst, at := begin(dst, OpPaused, 0, corr)
	var state byte
	if p.Paused {
		state = 1
	}
	return end(append(dst, state), at)
}

// Decode decodes the body of a PAUSED.
func (p *Paused) Decode(body []byte) error {
	d := decoder{what: "PAUSED", b: body}
	state := d.u8("paused")
	p.Paused = state == 1
	if state > 1 {
		d.fail("paused is %d, not 0 or 1", state)
	}
	return d.done()
}
