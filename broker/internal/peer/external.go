package peer

import "github.com/tidewire/tidewire/raft"

// ExternalOfServer returns the external address of another server; "" if it has none. A handshake with its latest start
// counts before the catalog, which learns of that start later.
func (ps *Peers) ExternalOfServer(of raft.ServerID) string {
	ps.mu.Lock()
	told, met := ps.externals[of]
	ps.mu.Unlock()
	if n := ps.MemberOf(of); n != nil && (!met || n.Run != told.run && n.Boot > told.boot) {
		return n.External
	}
	return told.address
}

// external is the external address of one start of a server.
type external struct {
	location
	run string
}
