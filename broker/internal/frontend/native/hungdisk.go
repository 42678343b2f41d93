package native

import (
	"time"

	"go.uber.org/zap"
)

const (
	// stallDrain is how long clients may take to leave a node whose disk hangs. The node does not answer
	// what they have in flight.
	stallDrain  = time.Second
	stallReason = "a write to this node's disk hangs: connect to another node of the cluster"
)

// WatchWrites runs until the node stops. While a disk write of this node hangs, it sends the clients to other nodes.
// Those nodes elect new leaders. But a leader whose disk hangs cannot learn that it is deposed, so its clients would
// keep waiting for it.
func (srv *Server) WatchWrites() {
	for range srv.Every(time.Second) {
		hangs := srv.replicas.WriteAge() > WriteStall && len(srv.Catalog.State().Nodes) > 1
		hungBefore := srv.Stalled.Swap(hangs)
		if hangs == hungBefore {
			continue
		}
		if !hangs {
			srv.Log.Info("writes have resumed: clients are served again")
			continue
		}
		srv.Log.Error("a write to disk hangs: clients are sent to other nodes",
			zap.Duration("since", srv.replicas.WriteAge()))
		srv.eachSession(func(s *session) {
			if s.state == stateReady {
				s.sendAway(stallDrain, stallReason)
			}
		})
	}
}
