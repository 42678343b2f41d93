package coordinator

import (
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
)

// SyncRequest is a member that asks for its assignment.
type SyncRequest struct {
	Ref
	ProtocolType, Protocol *string           // nil: the client does not send them
	Assignments            map[string][]byte // by the id of the member; only the leader has them
}

// Synced answers a SyncRequest.
type Synced struct {
	ProtocolType, Protocol string
	Assignment             []byte
}

// Sync handles a SyncGroup request. It calls answer once the leader of the generation has sent the assignments, which
// may be after Sync returns.
func (c *Coordinator) Sync(now time.Time, r SyncRequest, answer func(Synced, error)) {
	g, m, err := c.current(r.Ref)
	switch {
	case err != nil:
	case r.ProtocolType != nil && *r.ProtocolType != g.protocolType,
		r.Protocol != nil && *r.Protocol != g.protocol:
		err = kerr.InconsistentGroupProtocol
	case g.state == PreparingRebalance:
		err = kerr.RebalanceInProgress
	case g.state == CompletingRebalance && m == g.leader:
		err = g.assign(&c.memory, r.Assignments)
	}
	if err != nil {
		answer(Synced{}, err)
		return
	}
	defer c.advance(now, g)
	m.touch(now)
	m.interrupt(kerr.RebalanceInProgress) // the client has given up an earlier call
	m.syncing = answer
	m.synced = true
	if g.state != Stable {
		// The member waits. The leader's Sync makes the group stable, and answers all that wait.
		return
	}
	for _, m := range g.members {
		if m.syncing != nil {
			m.syncing(Synced{ProtocolType: g.protocolType, Protocol: g.protocol, Assignment: m.assignment}, nil)
			m.syncing = nil
			m.heard = now
		}
	}
}

// assign stores the leader's assignments, charges their memory to the leader's owner, and makes the group stable.
func (g *group) assign(from *ledger, assignments map[string][]byte) error {
	var size int64
	for _, m := range g.members {
		size += int64(len(assignments[m.id]))
	}
	if err := g.assigned.set(from, g.leader.request.Owner.Name, size); err != nil {
		return err
	}
	for _, m := range g.members {
		m.assignment = assignments[m.id]
	}
	g.state = Stable
	g.changed = true
	return nil
}
