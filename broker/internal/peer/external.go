package peer

import "github.com/tidewire/tidewire/raft"

// ExternalOfServer returns the external address of another server, the one for clients outside the cluster's network,
// or "" if it has none. It prefers the address from the last handshake, because the catalog learns of a restart later.
// It uses the catalog's if that is from a newer start of the server.
func (ps *Peers) ExternalOfServer(of raft.ServerID) string {
	ps.mu.Lock()
	fromHandshake, met := ps.externals[of]
	ps.mu.Unlock()
	if n := ps.MemberOf(of); n != nil {
		catalogIsNewer := n.Run != fromHandshake.run && n.Boot > fromHandshake.boot
		if !met || catalogIsNewer {
			return n.External
		}
	}
	return fromHandshake.address
}

// external is the external address of one start of a server.
type external struct {
	location
	run string
}
