package natsport

import (
	"github.com/tidewire/tidewire/broker/internal/frontend/nats"
)

var NATSAdvertised = natsAdvertised

func (np *Port) Server() *nats.Server { return np.server.Load() }

func (np *Port) NATSNode() nats.Node { return natsNode{np} }
