package manage

import (
	"context"
	"time"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/observe/steps"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/timeline"
)

// past implements admin.Past.
type past struct{ manager *Manager }

func (p past) Events() []timeline.Event { return p.manager.recorder.Events() }
func (p past) Record(e timeline.Event)  { p.manager.Timeline.Add(e) }

func (p past) Exchange(ctx context.Context) []uint64 { return p.manager.recorder.Exchange(ctx) }

func (p past) Could(id *auth.Identity, action auth.Action) bool {
	return p.manager.guard.Decide(new(access.Answers), id, action, "", nil) == nil
}

// stepsTime is how long a node waits for the steps of the others.
const stepsTime = 500 * time.Millisecond

// Steps takes those of the node with the longest history, because this one may have just started.
func (p past) Steps(ctx context.Context) []steps.Step {
	mg := p.manager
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
