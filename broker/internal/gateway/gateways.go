package gateway

import (
	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/engine"
	"github.com/tidewire/tidewire/broker/internal/env"
	"github.com/tidewire/tidewire/broker/internal/frontend/logapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/native"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/port"
	"github.com/tidewire/tidewire/broker/internal/replica"
)

// Gateways serve the clients of gRPC.
type Gateways struct {
	*env.Env
	guard    *access.Guard
	peers    *peer.Peers
	replicas *replica.Replicas
	engine   *engine.Engine
	port     *port.Port
	server   *native.Server

	LogAPI *logapi.Service
}

// New returns the Gateways of a node. It starts nothing.
func New(nodeEnv *env.Env, gd *access.Guard, ps *peer.Peers, rs *replica.Replicas, en *engine.Engine, pt *port.Port, srv *native.Server) *Gateways {
	gw := &Gateways{Env: nodeEnv, guard: gd, peers: ps, replicas: rs, engine: en, port: pt, server: srv}
	gw.peers.Offer(peer.ForClient, gw.relay)
	gw.LogAPI = logapi.New(gw.LogNode(), gw.Log.Named("log-api"))
	return gw
}
