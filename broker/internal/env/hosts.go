package env

import (
	"net"
	"strings"
)

// Hosts returns the names under which a node without certificates serves browsers, in addition to IP addresses and localhost.
func (env *Env) Hosts() (names []string) {
	cfg := env.Config()
	for name := range strings.SplitSeq(cfg.ConsoleHosts, ",") {
		names = append(names, strings.TrimSpace(name))
	}
	for _, address := range []string{cfg.Address, cfg.AdminAddress, cfg.Advertise, cfg.ExternalAdvertise} {
		if host, _, err := net.SplitHostPort(address); err == nil {
			names = append(names, host)
		}
	}
	return names
}
