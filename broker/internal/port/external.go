package port

import (
	"fmt"
	"net"

	"go.uber.org/zap"
)

// listenExternal binds the listener for outside clients, which serves what the client port does.
func (pt *Port) listenExternal() error {
	cfg := pt.Config()
	if cfg.ExternalListener() == "" {
		return nil
	}
	l, err := pt.Host.Listen(cfg.ExternalListener())
	if err != nil {
		return fmt.Errorf("for outside clients: %w", err)
	}
	pt.external = newAcceptor(pt, l)
	pt.Log.Info("the node listens for outside clients", zap.Stringer("address", l.Addr()), zap.String("advertised", cfg.ExternalAdvertise))

	host, _, _ := net.SplitHostPort(cfg.ExternalAdvertise)
	if pt.Certs != nil && !cfg.UsesOwnCerts() && pt.Certs.Leaf().VerifyHostname(host) != nil { // the node extends its own
		pt.Log.Warn("the node's certificate lacks the host of advertise-external, so clients that verify names refuse it: "+
			"make one with `tidewire cert node --host`", zap.String("host", host))
	}
	return nil
}
