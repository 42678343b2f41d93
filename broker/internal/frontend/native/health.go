package native

import (
	"maps"
	"slices"

	"github.com/tidewire/tidewire/internal/diagnose/health"
	"github.com/tidewire/tidewire/proto/wire"
)

// TellHealth sends a HEALTH frame to the clients, which lists the unhealthy nodes. It does not block.
func (srv *Server) TellHealth() { srv.eachSession((*session).sendHealth) }

func (s *session) sendHealth() {
	if s.state != stateReady || s.features&wire.FeatureHealth == 0 {
		return
	}
	var h wire.Health
	unfit := s.server.peers.Monitor.Unfit()
	for _, id := range slices.Sorted(maps.Keys(unfit)) {
		h.Sick = append(h.Sick, wire.SickNode{ID: id, Hangs: unfit[id] == health.Hanging})
	}
	s.out = h.AppendTo(s.output(), 0)
}
