package wire

import "encoding/binary"

// Health is the body of HEALTH, in which a node lists the unhealthy nodes of the cluster. Each list replaces the
// previous one.
//
//	nodes: uvarint count, (ID uvarint | Hangs u8)…
type Health struct{ Sick []SickNode }

// SickNode is a node that is unhealthy, or still on probation after that. A client should read from other replicas.
type SickNode struct {
	ID    uint64
	Hangs bool // it hangs: its partitions elect other leaders, and it may not be able to tell its clients
}

// AppendTo appends a HEALTH frame; corr is 0.
func (h Health) AppendTo(dst []byte, corr uint32) []byte {
	dst, at := begin(dst, OpHealth, 0, corr)
	dst = binary.AppendUvarint(dst, uint64(len(h.Sick)))
	for _, n := range h.Sick {
		dst = appendBool(binary.AppendUvarint(dst, n.ID), n.Hangs)
	}
	return end(dst, at)
}

// Decode decodes the body of a HEALTH.
func (h *Health) Decode(body []byte) error {
	d := decoder{what: "HEALTH", b: body}
	count := d.count("nodes", 2)
	h.Sick = sized[SickNode](count)
	for i := 0; i < count && d.err == nil; i++ {
		h.Sick = append(h.Sick, SickNode{ID: d.uvarint("node id"), Hangs: d.bool("hangs")})
	}
	return d.done()
}
