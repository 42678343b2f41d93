package failures

import (
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/proto/wire"
)

// refusals has the reasons of the refusals that count as failures. The other errors are part of normal work, such as a
// redirect to the leader or a condition that does not hold, or `tidewire why` reports their cause already.
var refusals = func() map[string]bool {
	all := map[string]bool{
		diagnose.ReasonTLS:          true,
		diagnose.ReasonSlowReader:   true,
		diagnose.ReasonNoResponders: true,
		diagnose.ReasonOther:        true,
	}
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

// isCounted reports whether a refusal counts as a failure. DATA_LOSS counts only for Kafka, because a Kafka reader
// waits at a loss silently, while other clients report it.
func isCounted(c *diagnose.Cause) bool {
	if c.About.Detail == wire.DetailTokenEnded || c.About.Detail == wire.DetailIdentityChanged {
		return false // the client continues with its next JWT
	}
	if c.About.Detail == wire.DetailRateLimit { // it counts as diagnose.Throttled
		return false
	}
	kafkaAtLoss := c.Protocol == "kafka" && c.Reason == wire.CodeDataLoss.String()
	return refusals[c.Reason] || kafkaAtLoss
}

// Refusal returns the failure for an error that a client gets. Only the front end that sends the error to the client
// adds it, not a gateway's internal session, so each error counts once. protocol is empty if the client has not sent
// anything yet.
func Refusal(protocol string, id *auth.Identity, client, reason, words string, about wire.About) diagnose.Failure {
	return diagnose.Failure{
		Kind:     diagnose.Refused,
		Reason:   reason,
		Protocol: protocol,
		User:     id.Name,
		Client:   client,
		About:    about,
		Host:     id.Remote.Addr(),
		Words:    words,
	}
}

// StreamsChanged forgets the refusals for unknown streams, because many applications look for a stream before they
// create it.
func (b *Book) StreamsChanged() {
	unknown := wire.CodeUnknownStream.String()
	b.Forget(func(c *diagnose.Cause) bool { return c.Reason == unknown && c.Topic == "" })
}
