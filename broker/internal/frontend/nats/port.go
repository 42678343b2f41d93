package nats

import (
	"sync/atomic"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/broker/internal/engine"
	"github.com/tidewire/tidewire/broker/internal/frontend/inside"
	"github.com/tidewire/tidewire/broker/internal/frontend/port"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
)

// Port is the NATS front end of a node. It needs a port of its own, because the server speaks first.
type Port struct {
	*env.Env
	guard    *access.Guard
	peers    *peer.Peers
	replicas *replica.Replicas
	engine   *engine.Engine
	port     *port.Port
	loopback *inside.Loopback

	listener sys.Listener           // nil: the node only serves clients of other nodes
	external sys.Listener           // for outside clients; nil if there is none
	server   atomic.Pointer[Server] // nil before Listen
	done     env.Tasks
}

// NewPort returns the Port of a node. It starts nothing.
func NewPort(nodeEnv *env.Env, gd *access.Guard, ps *peer.Peers, rs *replica.Replicas, en *engine.Engine, pt *port.Port,
	loopback *inside.Loopback) *Port {
	np := &Port{Env: nodeEnv, guard: gd, peers: ps, replicas: rs, engine: en, port: pt, loopback: loopback}
	ps.Offer(peer.ForNATS, np.natsClient)
	ps.Offer(peer.ForNATSRoute, np.natsRoute)
	return np
}
