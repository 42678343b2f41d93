package failures

import "github.com/tidewire/tidewire/internal/diagnose"

// Exit describes a member that has left a consumer group.
func Exit(stream uint64, consumer, member, reason string) diagnose.Failure {
	return diagnose.Failure{Words: member, Member: member, Kind: diagnose.Rebalanced, Reason: reason, Stream: stream, Consumer: consumer}
}

// ExitReason is the reason for a member that was not replaced. others is how many members stay.
func ExitReason(lost bool, others int) string {
	switch {
	case lost:
		return diagnose.MemberLost
	case others > 0:
		return diagnose.MemberLeft
	}
	return diagnose.LastMemberLeft
}
