package mux

import (
	"encoding/binary"

	"github.com/tidewire/tidewire/raft/internal/rpc"
)

// Each end of a connection sends Config.Version ahead of its first message after a change. So no message overtakes the
// version under which it was sent, whichever connection it takes.

// sendVersionLocked queues the version if it has changed. It goes into c.small, which is written before all other
// frames.
func (c *muxConn) sendVersionLocked() {
	if version := c.peer.version(); version != c.sentVersion {
		c.sentVersion = version
		m := rpc.Message{Kind: rpc.KindVersion, Head: rpc.AppendUint64s(nil, version)}
		c.queueSmallLocked(m, NoAnswer, rpc.AddSum(rpc.SumOf(NoAnswer, m.Group, m.Kind), m.Head))
	}
}

// receiveVersion reads the payload of a version frame, and passes the version to Config.HeardVersion.
func (c *muxConn) receiveVersion(f incoming) error {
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
