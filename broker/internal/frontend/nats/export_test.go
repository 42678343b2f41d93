package nats

import ()

var NATSAdvertised = natsAdvertised

func (np *Port) Server() *Server { return np.server.Load() }

func (np *Port) NATSNode() Node { return natsNode{np} }
