package broker

import (
	"net"
	"strings"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/console"
	"github.com/tidewire/tidewire/broker/internal/quota"
)

// The values of Config.ConsoleMode.
const (
	ConsoleOff   = "off"
	ConsoleRead  = "read"  // the console changes nothing
	ConsoleWrite = "write" // it can also publish, and move consumers
)

// consoleNode is the node as the console sees it (console.Node).
type consoleNode struct{ n *Node }

// Settings implements console.Node.
func (c consoleNode) Settings() console.Settings {
	cfg := c.n.config()
	s := console.Settings{Off: cfg.ConsoleMode == ConsoleOff, Writable: cfg.ConsoleMode == ConsoleWrite, TLS: c.n.certs != nil, Server: c.n.address}
	for name := range strings.SplitSeq(cfg.ConsoleHosts, ",") {
		s.Hosts = append(s.Hosts, strings.TrimSpace(name))
	}
	for _, address := range []string{cfg.Address, cfg.AdminAddress, cfg.Advertise} {
		if host, _, err := net.SplitHostPort(address); err == nil {
			s.Hosts = append(s.Hosts, host)
		}
	}
	return s
}

// Memory implements quota.Node.
func (c consoleNode) Memory() *quota.Memory { return c.n.memory }

// Refused implements console.Node.
func (c consoleNode) Refused(id *auth.Identity, action auth.Action, err error) {
	c.n.audit.refused(id, action, "", err)
}
