package gateway

import (
	"net"

	"github.com/tidewire/tidewire/auth"
)

func (gw *Gateways) ConnectHere(id auth.Identity) (net.Conn, error) { return gw.connectHere(id) }
