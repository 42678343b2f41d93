package native

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"os"
	"sync/atomic"

	"github.com/panjf2000/gnet/v2"
	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/failures"
	"github.com/tidewire/tidewire/broker/internal/frontend/port"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/peer/sniff"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/proto/wire"
)

// detach takes a connection out of gnet: it returns a net.Conn for the same socket, whose first read returns the bytes
// in first. openConns counts that connection while it is open. detach runs on c's loop, and the caller closes c next.
func (srv *Server) detach(c gnet.Conn, first []byte, openConns *atomic.Int64) (net.Conn, error) {
	if c.OutboundBuffered() != 0 {
		return nil, errors.New("the node has already written to it")
	}
	nc, err := duplicateSocket(c)
	if err != nil {
		srv.port.CountUnserved(c.RemoteAddr(), err)
		return nil, err
	}
	remote := net.Addr(&net.TCPAddr{})
	if a := c.RemoteAddr(); a != nil {
		remote = a
	}
	// NewDetached counts the new connection. gnet's connection is subtracted when the caller closes it.
	return srv.port.NewDetached(nc, bytes.Clone(first), remote, access.Anonymous(remote), openConns), nil
}

// handOver detaches the session's connection and gives it to the server behind h. The session ends.
func (s *session) handOver(h *port.Handoff) {
	first, _ := s.conn.Peek(-1)
	c, err := s.server.detach(s.conn, first, &h.Open)
	switch {
	case err != nil:
		s.log.Warn("a connection could not be detached", zap.Error(err))
	case !h.Offer(c):
		s.log.Info("too many connections wait for the server of their protocol: this one is closed")
		_ = c.Close()
	}
	s.hangUp() // if the connection was detached, this closes only gnet's descriptor
}

// rejectForeign ends a connection that speaks no protocol of this port. A client that begins with TLS
// learns that the node has none.
func (s *session) rejectForeign(b []byte) {
	const tlsHandshakeRecord = 0x16
	if b[0] == tlsHandshakeRecord && s.tlsConn == nil {
		const why = "a client wants TLS, and this node has no certificates"
		s.log.Info(why)
		s.server.Failures.Add(failures.Refusal("", &s.identity, "", wire.CodeUnsupported.String(), why, wire.About{}))
		s.write(port.NoTLS())
	} else {
		s.log.Info("neither a Tidewire client nor HTTP", zap.String("first", sniff.Printable(b)), zap.Int("bytes", len(b)))
	}
	s.loop.count.Foreign.Add(1)
	s.closeAfterOutput()
}

// acceptPeer serves the HELLO of another node. It removes the connection from its event loop, and gives it to package peer.
func (s *session) acceptPeer(h *wire.Hello) error {
	srv := s.server
	if srv.Certs != nil {
		return peer.ErrNotPeer
	}
	if !srv.Clustered { // otherwise the secret decides
		if err := s.callerOffLoop().May(auth.Peer, ""); err != nil {
			return err
		}
		return peer.ErrNoPeers
	}
	if h.Mechanism != peer.SecretMechanism {
		return &wire.Error{
			Code:    wire.CodeAuth,
			Message: fmt.Sprintf("nodes prove the cluster's secret by %s, not by %q", peer.SecretMechanism, h.Mechanism),
		}
	}
	c, err := srv.detach(s.conn, nil, &srv.peers.Open) // the other node sends nothing after HELLO until it has an answer
	if err != nil {
		return err
	}
	srv.peers.Accept(c, h)
	s.hangUp() // closes only gnet's descriptor
	return nil
}

// duplicateSocket returns a second handle of the socket of c.
func duplicateSocket(c gnet.Conn) (net.Conn, error) {
	if d, ok := c.(interface{ Detach() net.Conn }); ok { // a simulated socket has no descriptor
		return d.Detach(), nil
	}
	fd, err := c.Dup()
	if err != nil {
		return nil, err
	}
	f := os.NewFile(uintptr(fd), "detached")
	defer f.Close()
	return net.FileConn(f) // has a duplicate of its own, which joins Go's poller
}
