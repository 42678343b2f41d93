package broker

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"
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

// pulse measures this node. The caller must not change the maps and the forecast.
func (n *Node) pulse() (console.Pulse, error) {
	shared, err, _ := n.pulses.measuring.Do("", func() (any, error) { return console.Measure(n.metrics.Gatherer()) })
	p := shared.(console.Pulse)
	p.Node, p.Forecast = n.identity.Node, n.latestForecast()
	return p, err
}

// answerPulse answers askPulse.
func (n *Node) answerPulse() ([]byte, error) {
	if !n.pulses.ready.Load() {
		return nil, fmt.Errorf("%w: this node is starting", raft.ErrRefused)
	}
	p, err := n.pulse()
	if err != nil {
		return nil, err
	}
	forecast, err := proto.Marshal(p.Forecast)
	if err != nil {
		return nil, err
	}
	return json.Marshal(pulseAnswer{p, forecast})
}

// pulseOf asks another node for its pulse.
func (n *Node) pulseOf(ctx context.Context, server raft.ServerID) (console.Pulse, error) {
	var a pulseAnswer
	if err := n.peers.ask(ctx, server, askPulse, nil, &a); err != nil || len(a.Forecast) == 0 {
		return a.Pulse, err
	}
	a.Pulse.Forecast = new(adminv1.Forecast)
	return a.Pulse, proto.Unmarshal(a.Forecast, a.Pulse.Forecast)
}

// Pulses implements console.Node. A node of an older version does not answer.
func (c consoleNode) Pulses(ctx context.Context, id *auth.Identity) (all []console.Pulse) {
	n := c.n
	ctx, cancel := context.WithTimeout(ctx, pulseTime)
	defer cancel()
	var mu sync.Mutex // guards all
	add := func(p console.Pulse, err error) {
		mu.Lock()
		defer mu.Unlock()
		if err == nil {
			all = append(all, p)
		}
	}
	var asked sync.WaitGroup
	if n.peers != nil {
		for _, l := range n.peers.mux.Links() {
			if l.Up {
				asked.Go(func() { add(n.pulseOf(ctx, l.To)) })
			}
		}
	}
	add(n.pulse())
	asked.Wait()
	state, sees := n.catalog.State(), n.sees(id)
	for i := range all {
		all[i].Streams = maps.Clone(all[i].Streams)
		maps.DeleteFunc(all[i].Streams, func(name string, _ console.StreamCounts) bool {
			st := state.Stream(name)
			return st == nil || !sees(st)
		})
	}
	slices.SortFunc(all, func(a, b console.Pulse) int { return cmp.Compare(a.Node, b.Node) })
	return all
}
