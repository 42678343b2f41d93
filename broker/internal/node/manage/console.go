package manage

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"
	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/broker/internal/frontend/console"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/internal/auth"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/raft"
)

// This file collects the current metrics ("pulses") of all nodes for the console. A browser may talk only to the node
// that served the page, so that node asks the others.

// pulses is the state for measuring this node's pulse, and for keeping its history.
type pulses struct {
	ready     atomic.Bool        // the metrics can be collected; other nodes may ask before
	measuring singleflight.Group // calls at the same time share one measurement
	history   chartHistory
}

// pulseAnswer is the reply to AskPulse.
type pulseAnswer struct {
	Pulse    console.Pulse `json:"pulse"`
	Forecast []byte        `json:"forecast"` // adminv1.Forecast; empty: there is none yet
	Whole    bool          `json:"whole"`    // always true: without it, a node of 0.3.0 drops the forecasts of consumers
}

// pulseTime is how long a node waits for the pulses of the others.
const pulseTime = time.Second

// handleConsole registers the handlers with which this node answers the consoles of other nodes.
func (mg *Manager) handleConsole() {
	peer.Handle(mg.peers, peer.AskPulse, mg.answerPulse)
	peer.Handle(mg.peers, peer.AskPastPulse, mg.answerPastPulses)
	peer.Handle(mg.peers, peer.AskPastSums, mg.answerPastSums)
}

// measurePulse returns the pulse of this node, without a forecast. The caller must not change its maps.
func (mg *Manager) measurePulse() (p console.Pulse, err error) {
	if !mg.pulses.ready.Load() {
		return p, fmt.Errorf("%w: this node is starting", raft.ErrRefused)
	}
	shared, err, _ := mg.pulses.measuring.Do("", func() (any, error) { return console.Measure(mg.Metrics.Gatherer()) })
	if err != nil {
		return p, err
	}
	p = shared.(console.Pulse)
	p.Node = mg.Identity.Node
	return p, nil
}

// answerPulse answers AskPulse.
func (mg *Manager) answerPulse(context.Context, peer.Nothing) (a pulseAnswer, err error) {
	a.Pulse, err = mg.measurePulse()
	if err != nil {
		return a, err
	}
	a.Whole = true
	a.Forecast, err = proto.Marshal(mg.Forecast())
	return a, err
}

// Pulses implements console.Meter.
func (mg *Manager) Pulses(ctx context.Context, id *auth.Identity) (all []console.Pulse) {
	ctx, cancel := context.WithTimeout(ctx, pulseTime)
	defer cancel()
	state := mg.Catalog.State()
	sees := mg.guard.Sees(id)
	for r := range peer.AskAll[pulseAnswer](ctx, mg.peers, mg.peers.ConnectedServers(), peer.AskPulse, nil) {
		p := r.Reply.Pulse
		if r.Err == nil && len(r.Reply.Forecast) > 0 {
			p.Forecast = new(adminv1.Forecast)
			r.Err = proto.Unmarshal(r.Reply.Forecast, p.Forecast)
		}
		if r.Err != nil {
			continue
		}
		maps.DeleteFunc(p.Streams, func(name string, _ console.StreamCounts) bool {
			st := state.Stream(name)
			return st == nil || !sees(st)
		})
		all = append(all, p)
	}
	slices.SortFunc(all, func(a, b console.Pulse) int { return cmp.Compare(a.Node, b.Node) })
	return all
}
