package mux

import (
	"encoding/binary"

	"github.com/tidewire/tidewire/raft/internal/rpc"
)

// Each end of a connection sends Config.Version ahead of its first message after a change. So no message overtakes the
// version under which it was sent, whichever connection it takes.

// tellVersionLocked queues the version if it has changed. The frames in small are written before all others.
func (c *muxConn) tellVersionLocked() {
	if version := c.peer.version(); version != c.told {
		c.told = version
		m := rpc.Message{Kind: rpc.KindVersion, Head: rpc.AppendUint64s(nil, version)}
		c.queueSmallLocked(m, NoAnswer, rpc.AddSum(rpc.SumOf(NoAnswer, m.Group, m.Kind), m.Head))
	}
}

// hearVersion reads the payload of a frame with a version.
func (c *muxConn) hearVersion(f incoming) error {
	b, err := c.payload(f)
	if err != nil {
		return err
	}
	if len(b) != 8 {
		return rpc.Malformed("version", "%d bytes", len(b))
	}
	c.peer.heardVersion(binary.LittleEndian.Uint64(b))
	return nil
}
