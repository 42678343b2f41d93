package natsport

import (
	"github.com/tidewire/tidewire/broker/internal/frontend/nats"
)

var NATSAdvertised = natsAdvertised

func (np *Port) Nats() *natsPort { return np.nats }

func (p *natsPort) Server() *nats.Server { return p.server }

func (np *Port) NATSNode() nats.Node { return natsNode{np} }
