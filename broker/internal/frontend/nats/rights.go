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

// mayUseReply returns an error if this client may not use the reply subject in a message to subscribers. A service
// answers with its own permissions. So the subject must be an inbox that no stream captures, or a subject to which the
// client may publish itself.
func (c *conn) mayUseReply(reply []byte) error {
	switch {
	case protocol.ForJetStream(reply):
		return errReply
	case c.unrestricted || len(reply) == 0:
		return nil
	case protocol.Inbox(reply) && (!protocol.MayBeStored(reply) || c.server.Catalog.State().StreamOf(string(reply)) == nil):
		return nil
	}
	return c.may(auth.Publish, "", string(reply))
}

// mayConsume returns an error if the client may not take the records of a consumer, or change it.
func (c *conn) mayConsume(k *consumer) error {
	if c.unrestricted {
		return nil
	}
	return scope.Authorize(c.may, k.name, k.settings.Load().Config.Scope(k.stream.log.Stream()), nil)
}

// endIfDenied ends a request for records if its client may not use the consumer with its new settings. It
// reports whether it did.
func (k *consumer) endIfDenied(p *pull) bool {
	denied := p.conn.mayConsume(k) != nil
	if denied {
		p.end("409 Consumer has new settings, and the client lacks the permission for them")
	}
	return denied
}

// mayLookAt returns an error if the client may not see the settings and the progress of a consumer, or acknowledge its
// records. It does not require the permission to publish to a push consumer's deliver subject: with that, the
// subscribers could forge records for each other.
func (c *conn) mayLookAt(k *consumer) error {
	if c.unrestricted {
		return nil
	}
	return scope.Authorize(c.may, k.name, new(k.settings.Load().Config.Scope(k.stream.log.Stream()).ToLook()), nil)
}

// revoked reports whether the client's credential has ended, or its permission for the filter. The subscription gets no
// message while it waits for recheck to end it. The clients of another node are checked there.
func (s *subscription) revoked() bool {
	c := s.conn
	if c.unrestricted || c.isLink || c.route != nil {
		return false
	}
	version := c.server.guard.Version() + 1 // plus 1, so that 0 in validBy means "never checked"
	if s.validBy.Load() != version || issuers.Expired(&c.identity) != nil {
		if _, err := c.server.checkCredential(&c.identity); err != nil || c.maySubscribe(s.filter) != nil {
			return true
		}
		s.validBy.Store(version)
	}
	return false
}

// maySubscribe returns an error if the client may not use a filter. For inboxes, mayGet decides about each message.
func (c *conn) maySubscribe(filter string) error {
	if protocol.PrivateInbox(filter) || protocol.ShortInbox(filter) {
		return nil
	}
	return c.may(auth.Read, "", filter)
}

// mayGet reports whether the subscriber may read what a message reveals beyond the subject that it has subscribed to:
//   - A consumer can send a record to any subject, so the subscriber must be allowed to read the record's own subject.
//   - A request to JetStream or an ack reveals something about its stream, so the stream's subjects count.
//   - In a short inbox, all messages but the answers to the client itself need the permission for the filter.
func (s *subscription) mayGet(m *message) bool {
	c := s.conn
	subjects := []string(nil)
	switch {
	case c.unrestricted && s.rights == nil:
		return true
	case m.recordSubject != nil:
		subjects = []string{string(m.recordSubject)}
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
	c.authMu.Lock()
	defer c.authMu.Unlock()
	return s.rights(auth.Read, "", subjects...) == nil
}

// reportWithheld tells the subscriber, once, that it does not get a record. The text does not quote the filter, as some
// clients would end the subscription.
func (s *subscription) reportWithheld() {
	switch {
	case s.withheldReported.Swap(true):
	case s.conn.route != nil:
		s.conn.sendFrame(&protocol.Operation{Verb: protocol.VerbPub, SID: []byte(s.sid)})
	default:
		s.conn.say(protocol.Violation("Subscription",
			"a consumer has records for "+s.filter+" that this client may not read"))
	}
}

// asCaller returns an engine.Caller that acts with this client's identity.
func (c *conn) asCaller() *engine.Caller { return c.server.engine.As(c.currentIdentity()) }

// currentIdentity returns the identity of the client.
func (c *conn) currentIdentity() auth.Identity {
	c.authMu.Lock()
	defer c.authMu.Unlock()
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

// creatorRightsOf returns the rights of the creator of a push consumer, which last while its credential is valid.
// It returns nil if every client may do everything.
func (s *Server) creatorRightsOf(id auth.Identity) rights {
	if s.allowsAll() {
		return nil
	}
	return s.engine.As(id).MayWhileValid
}

// checkCredential returns an error if the credential of a client has expired or was revoked. It also returns the
// current ACLs and tokens, so that the caller can see when they have changed.
func (s *Server) checkCredential(id *auth.Identity) (*access.Rules, error) {
	rules := s.guard.Rules()
	if rules == nil {
		return nil, nil
	}
	return rules, s.guard.Unknown(id, s.guard.Valid(id, time.Now()))
}

// rulesTimeout is how long a message waits for newer ACLs. It is long, because a message, unlike a record, cannot be read
// again elsewhere. It outlasts an election, and ends before the other node drops the route.
const rulesTimeout = 7 * time.Second

// awaitRules waits for the ACLs and tokens that other nodes have announced; see access.Guard.CatchUp.
func (s *Server) awaitRules() error {
	if !s.guard.Behind() {
		return nil
	}
	began := time.Now()
	for {
		err := s.guard.CatchUp()
		if err == nil || time.Since(began) > rulesTimeout || !s.Pause(100*time.Millisecond) {
			return err
		}
	}
}
