package manage

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"
	grpcpeer "google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/frontend/console"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/internal/auth"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// consoleNode is the node as the console sees it (console.Node).
type consoleNode struct {
	manager *Manager
}

func (c consoleNode) Transit(conn net.Conn, authorization []string) *memory.Account {
	name, _ := c.manager.gate.Claimed(&calls.Call{Conn: &calls.Conn{Conn: conn}, Authorization: authorization})
	return c.manager.Memory.Transit.Open().For(name)
}

// Settings implements console.Node.
func (c consoleNode) Settings() console.Settings {
	cfg := c.manager.Config()
	var endpoints []string
	for _, issuer := range c.manager.guard.Issuers.SignIn() {
		endpoints = append(endpoints, issuer.Endpoints.Token)
	}
	return console.Settings{Off: cfg.ConsoleMode == env.ConsoleOff, Writable: cfg.ConsoleMode == env.ConsoleWrite, TLS: c.manager.Certs != nil,
		Hosts: c.manager.Hosts(), Server: c.manager.Address, Cluster: cmp.Or(cfg.ClusterName, c.manager.Identity.ClusterHex[:8]),
		TokenEndpoints: endpoints}
}

func (c consoleNode) Readable(id *auth.Identity, stream, filter string) []string {
	st := c.manager.Catalog.State().Stream(stream)
	switch {
	case st == nil:
		return nil
	case filter == "":
		return c.manager.guard.Readable(id, st.AllSubjects())
	case wire.ValidFilter(filter) != nil:
		return nil
	}
	return slices.DeleteFunc(c.manager.guard.Readable(id, []string{filter}), func(part string) bool { return !env.Overlaps(st, part) })
}

// Others assumes that all nodes have the same port in admin.listen, because the catalog has only their client addresses.
func (c consoleNode) Others(ctx context.Context) []wire.NodeInfo {
	mg := c.manager
	side := env.Inside
	if p, ok := grpcpeer.FromContext(ctx); ok {
		side = mg.SideOf(p.LocalAddr)
	}
	others := mg.Nodes(side, mg.Catalog.State())[1:] // the first is this node
	slices.SortFunc(others, func(a, b wire.NodeInfo) int { return cmp.Compare(a.ID, b.ID) })
	if _, port, err := net.SplitHostPort(mg.Config().AdminAddress); err == nil {
		for i := range others {
			host, _, _ := net.SplitHostPort(others[i].Address)
			others[i].Address = net.JoinHostPort(host, port)
		}
	}
	return others
}

// Refused implements console.Node.
func (c consoleNode) Refused(id *auth.Identity, action auth.Action, err error) {
	c.manager.guard.Audit.Refused(id, action, "", err)
}

// A browser may talk only to the node that served the console. So that node collects the pulses of all nodes.

// pulses is what a node needs to measure its pulse, and to remember it.
type pulses struct {
	ready     atomic.Bool        // the metrics can be collected; other nodes may ask before
	measuring singleflight.Group // calls at the same time share one measurement
	history   chartHistory
}

// pulseAnswer is a pulse on its way between nodes.
type pulseAnswer struct {
	Pulse    console.Pulse `json:"pulse"`
	Forecast []byte        `json:"forecast"` // adminv1.Forecast; empty: there is none yet
	Whole    bool          `json:"whole"`    // always true: without it, a node of 0.3.0 drops the forecasts of consumers
}

// pulseTime is how long a node waits for the pulses of the others.
const pulseTime = time.Second

// handleConsole lets the node answer the questions of other nodes' consoles.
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
	a.Forecast, err = proto.Marshal(mg.latestForecast())
	return a, err
}

// Pulses implements console.Node.
func (c consoleNode) Pulses(ctx context.Context, id *auth.Identity) (all []console.Pulse) {
	mg := c.manager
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
