package native

import (
	"context"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/issuers"
	"github.com/tidewire/tidewire/proto/wire"
)

// authenticate finds out who the client is, and answers its HELLO.
func (s *session) authenticate(h wire.Hello) error {
	proof := access.Proof{Mechanism: h.Mechanism, Credentials: string(h.Credentials)}
	welcome := func(id auth.Identity, err error) error {
		if err != nil {
			return s.authFailure(err)
		}
		s.identity = id
		s.renewedIdentity = id
		return s.welcome(&h)
	}
	id := s.identity
	if done, err := s.server.guard.TryProve(&id, proof); done {
		return welcome(id, err)
	}
	return s.prove(proof, welcome)
}

// renew serves AUTH, which replaces the client's JWT.
func (s *session) renew(f wire.Frame) error {
	var a wire.Auth
	if err := a.Decode(f.Body); err != nil {
		return err
	}
	replacesJWT := s.identity.Method == auth.MethodOIDC && a.Mechanism == wire.MechanismJWT
	if s.authenticating || !replacesJWT || s.checkCorrFree(f.Corr) != nil {
		return &wire.Error{
			Code:    wire.CodeState,
			Message: "AUTH replaces a JWT by another one: send one at a time, with a free Corr",
		}
	}
	return s.prove(access.Proof{Mechanism: a.Mechanism, Credentials: string(a.Data)},
		func(id auth.Identity, err error) error {
			switch {
			case err != nil:
				s.refuseRequest(f.Corr, s.authFailure(err))
			case id.Principal() != s.identity.Principal():
				return issuers.ErrIdentityChanged
			default:
				s.renewedIdentity = id
				s.out = wire.AppendEmpty(s.output(), wire.OpOK, f.Corr)
			}
			return nil
		})
}

// prove checks the client's credentials on another goroutine, and passes the result to done, on the loop.
// If done returns an error, the connection ends.
func (s *session) prove(proof access.Proof, done func(auth.Identity, error) error) error {
	id := s.identity
	srv := s.server
	s.authenticating = srv.Requests.Go(func() {
		ctx, cancel := context.WithTimeout(srv.Ctx, srv.Config().HandshakeTimeout/2)
		defer cancel()
		refused := srv.Guarded(func() error { return srv.guard.Prove(ctx, &id, proof) })
		s.loop.post(func() {
			defer s.recoverPanic()
			s.authenticating = false
			if s.state >= stateClosing {
				return
			}
			if err := done(id, refused); err != nil {
				s.fatal(err)
			}
		})
	})
	if !s.authenticating {
		return env.ErrDraining
	}
	return nil
}

// authFailure records a failed authentication, and returns the error for the client.
func (s *session) authFailure(err error) error { return s.server.guard.Unknown(&s.identity, err) }
