package nats

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"syscall"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/broker/internal/frontend/port"
	"github.com/tidewire/tidewire/internal/auth"
)

// Listen starts the server, and binds Config.NATSAddress if there is one. With Config.Dev, a port that is
// taken is no error.
func (s *Server) Listen() error {
	address := s.Config().NATSAddress
	var l sys.Listener
	var err error
	if address != "" {
		l, err = s.Host.Listen(address)
	}
	switch {
	case err != nil && s.Config().Dev && errors.Is(err, syscall.EADDRINUSE):
		s.Log.Info("clients of NATS are not served, as the port is taken", zap.String("address", address))
	case err != nil:
		return fmt.Errorf("for clients of NATS: %w", err)
	}
	var external sys.Listener
	if address := s.Config().NATSExternalListener(); address != "" && l != nil {
		external, err = s.Host.Listen(address)
		if err != nil {
			_ = l.Close()
			return fmt.Errorf("for outside NATS clients: %w", err)
		}
	}
	s.listener = l
	s.external = external
	s.start()
	for _, l := range s.listeners() {
		s.tasks.Go(func() { s.accept(l) })
	}
	return nil
}

// Addr returns where the node serves NATS clients, or nil.
func (s *Server) Addr() net.Addr {
	if s.listener == nil {
		return nil
	}
	return s.listener.Addr()
}

func (s *Server) listeners() []sys.Listener {
	return slices.DeleteFunc([]sys.Listener{s.listener, s.external}, func(l sys.Listener) bool { return l == nil })
}

// accept serves the clients of a listener until it is closed. It refuses those above the node's connection limit.
func (s *Server) accept(l sys.Listener) {
	for {
		c, err := l.AcceptTCP()
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil: // for example, out of files: new connections wait in the kernel's queue
			s.Log.Warn("a client of NATS cannot be accepted", zap.Error(err))
			s.Pause(port.AcceptPause)
			continue
		}
		s.port.Counts().Accepted.Add(1)
		admitted := sys.FilesFor(c) && s.port.Admit(0)
		serve := func() {
			defer s.Connections.Add(-1)
			s.serveClient(c)
		}
		if !admitted || !s.tasks.Go(serve) {
			if admitted {
				s.Connections.Add(-1)
			}
			_ = c.SetWriteDeadline(time.Now().Add(time.Second))
			_, _ = c.Write([]byte("-ERR 'Maximum Connections Exceeded'\r\n"))
			_ = c.Close()
		}
	}
}

// closeListeners stops accepting clients.
func (s *Server) closeListeners() {
	for _, l := range s.listeners() {
		_ = l.Close()
	}
}

// shakeHands makes the TLS handshake, and returns the identity in the client's certificate.
func (s *Server) shakeHands(c sys.Conn) (net.Conn, auth.Identity, error) {
	_ = c.SetDeadline(time.Now().Add(s.Config().HandshakeTimeout))
	secure, err := s.port.HandshakeTLS(c)
	if err != nil {
		return nil, auth.Identity{}, err
	}
	return secure, secure.Identity, c.SetDeadline(time.Time{})
}
