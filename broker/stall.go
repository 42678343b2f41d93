package broker

import (
	"time"

	"go.uber.org/zap"
)

const (
	// stallDrain is how long clients may take to leave a node whose disk hangs. The node does not answer what they have in flight.
	stallDrain  = time.Second
	stallReason = "a write to this node's disk hangs: connect to another node of the cluster"
)

// watchWrites runs until the node stops. While a write of this node hangs, it sends the clients to other nodes. Those elect new leaders,
// but a leader whose disk hangs cannot even learn that it is deposed, and its clients would wait for it.
func (n *Node) watchWrites() {
	for range n.every(time.Second) {
		hangs := n.writeAge() > writeStall && len(n.catalog.State().Nodes) > 1
		if n.stalled.Swap(hangs) == hangs {
			continue
		}
		if !hangs {
			n.log.Info("writes go on: clients are served again")
			continue
		}
		n.log.Error("a write to disk hangs: clients are sent to other nodes", zap.Duration("since", n.writeAge()))
		n.eachSession(func(s *session) {
			if s.state == stateReady {
				s.sendAway(stallDrain, stallReason)
			}
		})
	}
}
