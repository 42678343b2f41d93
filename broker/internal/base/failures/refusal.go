package failures

import (
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/proto/wire"
)

// refusals has the reasons that count. The other errors are part of normal work, such as a redirect to the leader or a
// condition that does not hold, or have a finding about their cause.
var refusals = func() map[string]bool {
	all := map[string]bool{diagnose.ReasonTLS: true, diagnose.ReasonSlowReader: true, diagnose.ReasonNoResponders: true, diagnose.ReasonOther: true}
	for _, code := range []wire.Code{
		wire.CodeInternal, wire.CodeMalformed, wire.CodeTooLarge, wire.CodeUnsupported, wire.CodeAuth, wire.CodeDenied,
		wire.CodeOverloaded, wire.CodeWrongCluster, wire.CodeUnknownStream, wire.CodeSubjectOverlap, wire.CodeBadName,
		wire.CodeSubjectMismatch, wire.CodeLimit, wire.CodeBadChecksum, wire.CodeBadBatch, wire.CodeBadSequence,
		wire.CodeProducerFenced, wire.CodeCredit, wire.CodeConsumerExists, wire.CodeNoDeadLetters,
	} {
		all[code.String()] = true
	}
	return all
}()

// isCounted reports whether a refusal counts. A Kafka reader waits at a loss in silence, while others are told of it.
func isCounted(c *diagnose.Cause) bool {
	if c.About.Detail == wire.DetailTokenEnded || c.About.Detail == wire.DetailIdentityChanged { // the client continues with its next JWT
		return false
	}
	if c.About.Detail == wire.DetailRateLimit { // it counts as diagnose.Throttled
		return false
	}
	return refusals[c.Reason] || c.Protocol == "kafka" && c.Reason == wire.CodeDataLoss.String()
}

// Refusal describes an error that a client gets. The front end that sends the error adds it, and a gateway's own
// session does not, so each counts once. protocol is empty if the client has not said anything yet.
func Refusal(protocol string, id *auth.Identity, client, reason, words string, about wire.About) diagnose.Failure {
	return diagnose.Failure{Host: id.Remote.Addr(), Words: words,
		Kind: diagnose.Refused, Reason: reason, Protocol: protocol, User: id.Name, Client: client, About: about}
}

// StreamsChanged forgets the requests for unknown streams, because many applications look for a stream before they create it.
func (b *Book) StreamsChanged() {
	unknown := wire.CodeUnknownStream.String()
	b.Forget(func(c *diagnose.Cause) bool { return c.Reason == unknown && c.Topic == "" })
}
