// Package natsport listens for NATS clients, and connects their server (package nats) with the parts of the node.
package natsport

import (
	"sync/atomic"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/engine"
	"github.com/tidewire/tidewire/broker/internal/env"
	"github.com/tidewire/tidewire/broker/internal/frontend/inside"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/port"
	"github.com/tidewire/tidewire/broker/internal/replica"
)

// Port is the NATS front end of a node.
type Port struct {
	*env.Env
	guard    *access.Guard
	peers    *peer.Peers
	replicas *replica.Replicas
	engine   *engine.Engine
	port     *port.Port
	loopback *inside.Loopback

	nats      *natsPort                // nil: clients of NATS are not served
	natsReady atomic.Pointer[natsPort] // the same, for goroutines that run before it is set
}

// New returns the Port of a node. It starts nothing.
func New(nodeEnv *env.Env, gd *access.Guard, ps *peer.Peers, rs *replica.Replicas, en *engine.Engine, pt *port.Port,
	loopback *inside.Loopback) *Port {
	np := &Port{Env: nodeEnv, guard: gd, peers: ps, replicas: rs, engine: en, port: pt, loopback: loopback}
	ps.Offer(peer.ForNATS, np.natsClient)
	ps.Offer(peer.ForNATSRoute, np.natsRoute)
	return np
}
