package gateway

import (
	"net"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats"
)

func (gw *Gateways) ConnectHere(id auth.Identity) (net.Conn, error) { return gw.connectHere(id) }
func (gw *Gateways) Nats() *natsPort                                { return gw.nats }

func (p *natsPort) Server() *nats.Server { return p.server }

func (gw *Gateways) NATSNode() nats.Node { return natsNode{gw} }
