package broker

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

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/console"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/raft"
)

// A browser may talk only to the node that served the console. So that node collects the pulses of all nodes.

// pulses is what a node needs to measure its pulse.
type pulses struct {
	ready     atomic.Bool        // the metrics can be collected; other nodes may ask before
	measuring singleflight.Group // calls at the same time share one measurement
}

// pulseAnswer is a pulse on its way between nodes.
type pulseAnswer struct {
	Pulse    console.Pulse `json:"pulse"`
	Forecast []byte        `json:"forecast"` // adminv1.Forecast; empty: there is none yet
}

// pulseTime is how long a node waits for the pulses of the others.
const pulseTime = time.Second

// answerPulse answers askPulse.
func (n *Node) answerPulse(context.Context, nothing) (a pulseAnswer, err error) {
	if !n.pulses.ready.Load() {
		return a, fmt.Errorf("%w: this node is starting", raft.ErrRefused)
	}
	shared, err, _ := n.pulses.measuring.Do("", func() (any, error) { return console.Measure(n.metrics.Gatherer()) })
	if err != nil {
		return a, err
	}
	a.Pulse = shared.(console.Pulse)
	a.Pulse.Node = n.identity.Node
	a.Forecast, err = proto.Marshal(n.latestForecast())
	return a, err
}

// Pulses implements console.Node. A node of an older version does not answer.
func (c consoleNode) Pulses(ctx context.Context, id *auth.Identity) (all []console.Pulse) {
	n := c.n
	ctx, cancel := context.WithTimeout(ctx, pulseTime)
	defer cancel()
	state, sees := n.catalog.State(), n.sees(id)
	for r := range askAll[pulseAnswer](ctx, n.peers, n.peers.connectedServers(), askPulse, nil) {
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
