package nats

import (
	"errors"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/engine"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/issuers"
)

var errReply = errors.New("a reply subject cannot ask anything of JetStream")

// mayNameReply returns an error if subscribers may not get a message of this client with this reply subject. A service answers with its own
// rights. So the subject is that of an inbox, or one to which the client may publish itself.
func (c *conn) mayNameReply(reply []byte) error {
	switch {
	case protocol.ForJetStream(reply):
		return errReply
	case c.open || len(reply) == 0, protocol.Inbox(reply) && (!protocol.Stored(reply) || c.server.Catalog.State().StreamOf(string(reply)) == nil):
		return nil
	}
	return c.may(auth.Publish, "", string(reply))
}

// mayConsume returns an error if the client may not take the records of a consumer, or change it.
func (c *conn) mayConsume(k *consumer) error {
	if c.open {
		return nil
	}
	return scope.Authorize(c.may, k.name, k.shown.Load().Config.Scope(k.stream.log.Stream()), nil)
}

// shutsOut ends a request for records if its client may not use the consumer with its new settings. It reports whether it did.
func (k *consumer) shutsOut(p *pull) bool {
	denied := p.conn.mayConsume(k) != nil
	if denied {
		p.end("409 Consumer has new settings, and the client lacks the permission for them")
	}
	return denied
}

// mayLookAt returns an error if the client may not see the settings and the progress of a consumer, or acknowledge its records.
// The subscribers of a push consumer need no right to publish its deliver subject, with which they could make up records for each other.
func (c *conn) mayLookAt(k *consumer) error {
	if c.open {
		return nil
	}
	return scope.Authorize(c.may, k.name, new(k.shown.Load().Config.Scope(k.stream.log.Stream()).ToLook()), nil)
}

// revoked reports whether the client's credential has ended, or its permission for the filter. The subscription gets no
// message while it waits for recheck to end it. The clients of another node are checked there.
func (s *subscription) revoked() bool {
	c := s.conn
	if c.open || c.inside || c.route != nil {
		return false
	}
	if now := c.server.guard.Version() + 1; s.validBy.Load() != now || issuers.Expired(&c.identity) != nil {
		if _, err := c.server.valid(&c.identity); err != nil || c.maySubscribe(s.filter) != nil {
			return true
		}
		s.validBy.Store(now)
	}
	return false
}

// maySubscribe returns an error if the client may not use a filter. For inboxes, mayGet decides about each message.
func (c *conn) maySubscribe(filter string) error {
	if protocol.Private(filter) || protocol.ShortInbox(filter) {
		return nil
	}
	return c.may(auth.Read, "", filter)
}

// mayGet reports whether the subscriber may read what a message shows beyond its subject. A consumer can send a record to any subject. A request
// to JetStream or an ack tells of the records of its stream. In a short inbox, only the answers to the client itself need no right.
func (s *subscription) mayGet(m *message) bool {
	c := s.conn
	subjects := []string(nil)
	switch {
	case c.open && s.rights == nil:
		return true
	case m.shown != nil:
		subjects = []string{string(m.shown)}
	case protocol.ForJetStream(m.subject):
		if st := c.server.named(streamOf(m.subject)); st != nil {
			subjects = st.AllSubjects()
		}
	}
	if m.only == nil && protocol.ShortInbox(s.filter) {
		subjects = append(slices.Clip(subjects), s.filter)
	}
	if subjects == nil {
		return true
	}
	if s.rights == nil {
		return c.may(auth.Read, "", subjects...) == nil
	}
	c.deciding.Lock()
	defer c.deciding.Unlock()
	return s.rights(auth.Read, "", subjects...) == nil
}

// withheld tells the subscriber, once, that it does not get a record. The text does not quote the filter, as some clients would end the
// subscription.
func (s *subscription) withheld() {
	switch {
	case s.told.Swap(true):
	case s.conn.route != nil:
		s.conn.frame(&protocol.Operation{Verb: protocol.VerbPub, SID: []byte(s.sid)})
	default:
		s.conn.say(protocol.Violation("Subscription", "a consumer has records for "+s.filter+" that this client may not read"))
	}
}

// acting returns the engine as this client.
func (c *conn) acting() *engine.Caller { return c.server.engine.As(c.who()) }

// who returns the identity of the client.
func (c *conn) who() auth.Identity {
	c.deciding.Lock()
	defer c.deciding.Unlock()
	return c.identity
}

// rights returns an error if a client may not do something. resource is the name of a stream, or empty. Only one
// goroutine at a time may call it.
type rights func(action auth.Action, resource string, subjects ...string) error

// allowsAll reports whether every client may do everything.
func (s *Server) allowsAll() bool {
	_, standard := s.Config().Authorizer.(auth.AllowClients)
	return standard && !s.secure()
}

// secure reports whether clients have to prove who they are.
func (s *Server) secure() bool { return s.Certs != nil }

// rightsOf returns the rights of a client, or nil if every client may do everything.
func (s *Server) rightsOf(id auth.Identity) rights {
	if s.allowsAll() {
		return nil
	}
	return s.engine.As(id).May
}

// lastingRightsOf is rightsOf for the creator of a push consumer.
func (s *Server) lastingRightsOf(id auth.Identity) rights {
	if s.allowsAll() {
		return nil
	}
	return s.engine.As(id).MayWhileValid
}

// valid returns an error if the credential of a client has expired or was revoked. It also returns the current ACLs and
// tokens, so that the caller can see when they have changed.
func (s *Server) valid(id *auth.Identity) (*access.Rules, error) {
	rules := s.guard.Rules()
	if rules == nil {
		return nil, nil
	}
	return rules, s.guard.Unknown(id, s.guard.Valid(id, time.Now()))
}

// messagePatience is how long a message waits for newer ACLs. Unlike a record, it cannot be read again elsewhere. It
// outlasts an election, and ends before the other node gives the route up.
const messagePatience = 7 * time.Second

// awaitRules waits for the ACLs and tokens that other nodes have announced; see access.Guard.CatchUp.
func (s *Server) awaitRules() error {
	if !s.guard.Behind() {
		return nil
	}
	for began := time.Now(); ; {
		err := s.guard.CatchUp()
		if err == nil || time.Since(began) > messagePatience || !s.Pause(100*time.Millisecond) {
			return err
		}
	}
}
