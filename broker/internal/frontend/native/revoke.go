package native

import (
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/issuers"
	"github.com/tidewire/tidewire/internal/catalog"
)

// checkAccess runs at each sweep. It ends the connection if the client's credential is no longer valid. Otherwise it ends
// the subscriptions and fetches for which the client has lost its permission. Producers stay open, because each batch is
// authorized when it arrives.
func (s *session) checkAccess(now time.Time) {
	rules := s.server.guard.Rules()
	if rules == nil || (s.state != stateReady && s.state != stateDraining) {
		return
	}
	if err := s.server.guard.Valid(&s.renewedIdentity, now); err != nil {
		s.fatal(s.authFailure(err))
		return
	}
	if s.conversationRules != rules && s.server.guard.ByRules() {
		s.conversationRules = rules
		s.recheckAll(slices.Collect(maps.Keys(s.conversations)))
	}
}

// endIfRevoked ends the connection if a change of the ACLs has revoked the client's token or certificate, or if its
// JWT has expired. It runs before the session reads or writes, so that no data passes while the next sweep is due.
func (s *session) endIfRevoked() {
	rules := s.server.guard.Rules()
	stillValid := rules == s.identityRules && issuers.Expired(&s.renewedIdentity) == nil
	if stillValid || (s.state != stateReady && s.state != stateDraining) {
		return
	}
	s.identityRules = rules
	if err := s.server.guard.Valid(&s.renewedIdentity, time.Now()); err != nil {
		s.flushAcks()
		// The unsent output may have records from after the revocation, so it is dropped.
		s.out = s.out[:0]
		s.fatal(s.authFailure(err))
	}
}

// endIfDenied ends a conversation if the ACLs have changed and its client may not read any more. It reports whether it
// did. Callers use it before they send records, because the next sweep would be too late.
func (s *session) endIfDenied(corr uint32) bool {
	rulesChanged := s.conversationRules != s.server.guard.Rules() && s.server.guard.ByRules() && s.conversations[corr] != nil
	if rulesChanged {
		s.recheckAll([]uint32{corr})
	}
	return rulesChanged && s.conversations[corr] == nil
}

// recheckAll ends those of the conversations for which the client has lost its permission. There may be tens of
// thousands, so it yields to other connections in between.
func (s *session) recheckAll(corrs []uint32) {
	for i, corr := range corrs {
		if s.state >= stateClosing {
			return
		}
		if i > 0 && s.loop.turnOver() {
			// Each call checks at least one conversation, so that the check makes progress.
			s.loop.yield(func() { s.runRecovering(func(s *session) { s.recheckAll(corrs[i:]) }) })
			return
		}
		switch conv := s.conversations[corr].(type) { // nil: it has ended
		case *subscription:
			s.recheck(corr, conv.pattern)
		case *consumption:
			conv.recheck()
		case *streamWatch:
			s.recheck(corr, conv.filter)
		case *fetch:
			s.recheck(corr, fetchedSubjects(conv.filter, conv.cursor.part)...)
		}
	}
}

// recheck ends a conversation if the client may not read the subjects any more.
func (s *session) recheck(corr uint32, subjects ...string) {
	if err := s.authorize(auth.Read, "", subjects...); err != nil {
		s.finish(corr)
		s.refuseRequest(corr, err)
	}
}

// recheckFetches ends fetches in partitions of a stream that is about to capture subjects that the client may not read.
func (s *session) recheckFetches(parts []*replica.Partition, st *catalog.Stream) {
	if !s.server.guard.ByRules() {
		return
	}
	for corr, conv := range s.conversations {
		if f, ok := conv.(*fetch); ok && f.filter == "" && slices.Contains(parts, f.cursor.part) {
			s.recheck(corr, st.AllSubjects()...)
		}
	}
}

// recheck ends the member if its client may not use the consumer any more.
func (m *consumption) recheck() {
	s := m.session
	if !s.server.guard.ByRules() || s.conversations[m.corr] != conversation(m) {
		return
	}
	if err := m.member.Authorize(s.caller.MayIndirectly); err != nil {
		m.fail(err)
	}
}
