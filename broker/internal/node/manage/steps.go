package manage

import (
	"context"
	"time"

	"github.com/tidewire/tidewire/broker/internal/observe/steps"
	"github.com/tidewire/tidewire/broker/internal/peer"
)

// stepsTime is how long a node waits for the other nodes' answers to AskSteps.
const stepsTime = 500 * time.Millisecond

// Steps implements admin.Observer. A step is a lasting change of a metric, such as a publish rate. Steps
// returns those of the node with the longest history, because this node may have just started.
func (mg *Manager) Steps(ctx context.Context) []steps.Step {
	best := mg.series.Steps()
	if best.Complete() {
		return best.Steps
	}
	ctx, cancel := context.WithTimeout(ctx, stepsTime)
	defer cancel()
	for r := range peer.AskAll[steps.Found](ctx, mg.peers, mg.peers.WorkingServers(), peer.AskSteps, nil) {
		if r.Err == nil && r.Reply.Points > best.Points+1 { // the nodes do not take their points at the same time
			best = r.Reply
		}
	}
	return best.Steps
}
