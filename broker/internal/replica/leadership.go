package replica

import (
	"sync/atomic"
	"time"
)

// TransferTime bounds the transfer of one leadership.
const TransferTime = 5 * time.Second

// Leadership is what this node knows about who leads a partition, and who should.
//
// The catalog prefers one node for each partition. That node asks for the leadership once after its start, after it was drained, and after the
// catalog began to prefer it. It also asks if it has lost the leadership without handing it over, for example because it was cut off. If an
// operator has transferred the leadership, that stays.
type Leadership struct {
	Given   atomic.Bool // this node hands the leadership over
	Lost    atomic.Bool // the leadership was lost, and not handed over
	Changes atomic.Bool // a goroutine asks for the leadership, or hands it over

	// Only KeepMembers uses these.
	Preferred uint64        // the node that the catalog preferred at the last look; 0: there was no look
	Wanted    bool          // this node asks for the leadership
	Next      time.Time     // when it may ask
	Wait      time.Duration // after the last loss: twice as long each time, so that a node that is often cut off does not ask all the time
}

// leadershipChanged is called when this node begins to lead a partition, and when it stops. It must not block.
func (rs *Replicas) leadershipChanged(p *Partition, leading bool) {
	rs.Metrics.Leadership(leading)
	if !leading && !p.Lead.Given.Swap(false) {
		p.Lead.Lost.Store(true)
	}
	rs.Hooks.OnLead()
	rs.Hooks.OnChange()
}
