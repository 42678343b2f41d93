package peer

import "github.com/tidewire/tidewire/raft"

// ExternalOfServer returns the external address of another server, or "" if it has none. It prefers the address from
// the last handshake, because the catalog learns of a restart later. It uses the catalog's if that has a newer start.
func (ps *Peers) ExternalOfServer(of raft.ServerID) string {
	ps.mu.Lock()
	shown, met := ps.externals[of]
	ps.mu.Unlock()
	if n := ps.MemberOf(of); n != nil {
		catalogIsNewer := n.Run != shown.run && n.Boot > shown.boot
		if !met || catalogIsNewer {
			return n.External
		}
	}
	return shown.address
}

// external is the external address of one start of a server.
type external struct {
	location
	run string
}
