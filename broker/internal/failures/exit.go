package failures

import "github.com/tidewire/tidewire/internal/diagnose"

// Exit describes a member that has left a consumer group, in which so many others stay.
func Exit(stream uint64, consumer, member string, lost bool, others int) diagnose.Failure {
	reason := diagnose.LastMemberLeft
	if lost {
		reason = diagnose.MemberLost
	} else if others > 0 {
		reason = diagnose.MemberLeft
	}
	return diagnose.Failure{Words: member, Cause: diagnose.Cause{Kind: diagnose.Rebalanced, Reason: reason, Stream: stream, Consumer: consumer}}
}
