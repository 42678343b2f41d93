package admin

import (
	"context"
	"net"
	"strings"
	"time"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/tidewire/tidewire/auth"
)

// Authenticate refuses an HTTP request whose sender the node does not know, so that the caller need not read its body.
// c is the sender's connection, and authorization its headers of that name. A refusal is rate-limited, audited and
// counted as a call of method, and is a gRPC status. The call itself still checks the sender's permissions.
func (s *Server) Authenticate(ctx context.Context, c net.Conn, authorization []string, method string) error {
	if _, known := s.claimed(identityOf(c), authorization); known {
		return nil
	}
	began := time.Now()
	ctx = peer.NewContext(ctx, &peer.Peer{Addr: c.RemoteAddr(), AuthInfo: &caller{conn: c}})
	ctx = metadata.NewIncomingContext(ctx, metadata.MD{"authorization": authorization})
	lane := s.laneOf(c, authorization)
	calls, err := lane.calls, errOverloaded
	if isLogService(method) {
		calls, err = lane.records, errRecordsOverloaded
	}
	if s.turn(calls) {
		err = s.status(method, nil, s.authenticate(ctx, method))
	}
	if err != nil {
		s.observe(ctx, method, began, err)
	}
	return err
}

// authenticate returns an error if the node does not know who makes a call. It needs only the headers.
func (s *Server) authenticate(ctx context.Context, method string) error {
	if _, known := s.claimed(identityOf(callerOf(ctx).conn), metadata.ValueFromIncomingContext(ctx, "authorization")); known {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	_, id, err := s.identify(ctx) // another node may have just created the token
	if _, known := s.claimed(*id, nil); err != nil || known {
		return err
	}
	return s.authorize(id, method, nil) // explains and audits the refusal
}

// claimed returns the name that a call proves, or "". known is false if the node needs a name and the call proves none.
// It does not wait.
func (s *Server) claimed(id auth.Identity, authorization []string) (name string, known bool) {
	callers, ok := s.cfg.Callers.(interface {
		Claimed(id auth.Identity, header string) (name string, needed bool)
	})
	if !ok {
		return "", true
	}
	name, needed := callers.Claimed(id, strings.Join(authorization, ","))
	return name, name != "" || !needed
}

// identityOf returns what the TLS handshake of a connection has proved.
func identityOf(c net.Conn) (id auth.Identity) {
	if known, ok := c.(interface{ Identity() auth.Identity }); ok {
		return known.Identity()
	}
	return id
}
