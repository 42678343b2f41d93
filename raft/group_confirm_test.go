package raft

import "testing"

// After an election, the log ends with an entry that no state machine applies. After a restart, a leader counts it as applied.
func TestConfirmAfterRestart(t *testing.T) {
	simulate(t, func(t *testing.T) {
		g := newTrio(t, nil)
		must(t, g.leader().publish(&Pending{Producer: 7, Count: 1}, batch(7, 0, 100)).Err)
		for range 3 { // with a different leader each time
			for id, p := range g.replicas {
				must(t, p.Group().Confirm(t.Context()))
				p.Close()
				g.net.join(id, nil)
				n := p.node
				n.close()
				n.open()
				g.start(id, n)
			}
			g.leader()
			for _, p := range g.replicas {
				must(t, p.Group().Confirm(t.Context()))
			}
		}
	})
}
