package native

import (
	"github.com/panjf2000/gnet/v2"
	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/frontend/native/internal/looptls"
)

// received serves what has arrived on the socket. With TLS, it decrypts the bytes first.
func (s *session) received() {
	if s.tlsConn == nil {
		s.serveInbound()
		return
	}
	err := s.tlsConn.Receive()
	if s.state == stateClosed { // the answer of TLS could not be written
		return
	}
	s.serveInbound()
	if err != nil && s.state != stateClosed {
		s.log.Debug("TLS has ended", zap.Error(err))
		s.flush()
		if s.state != stateClosed {
			s.hangUp()
		}
	}
}

// socket returns gnet's own connection, without the TLS layer.
func (s *session) socket() gnet.Conn {
	if s.tlsConn != nil {
		return s.tlsConn.Conn
	}
	return s.conn
}

// secure has the session use TLS. It runs in OnOpen.
func (s *session) secure(e *enrollment) {
	c := looptls.New(s.conn, &e.Entrant, s.loop.buffer, s.loop.release)
	s.conn = c
	s.tlsConn = c
	s.identity = e.Identity
	s.loop.yield(func() { // more may have arrived with the handshake, and gnet does not know of it
		if s.state != stateClosed {
			s.runRecovering((*session).received)
		}
	})
}
