package failures

import "github.com/tidewire/tidewire/internal/diagnose"

// Exit returns the failure that counts a member's exit from a consumer group.
func Exit(stream uint64, consumer, member, reason string) diagnose.Failure {
	return diagnose.Failure{
		Kind:     diagnose.Rebalanced,
		Reason:   reason,
		Stream:   stream,
		Consumer: consumer,
		Member:   member,
		Words:    member,
	}
}

// ExitReason returns the reason for the exit of a member that was not replaced. lost says that its connection was lost,
// and others is how many members stay.
func ExitReason(lost bool, others int) string {
	switch {
	case lost:
		return diagnose.MemberLost
	case others > 0:
		return diagnose.MemberLeft
	}
	return diagnose.LastMemberLeft
}
