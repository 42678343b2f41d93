package ballots

import (
	"errors"
	"fmt"
)

// ErrStable: term and vote are unreadable or contradict the log. The group does not start and does not vote.
var ErrStable = errors.New("raft: term and vote cannot be trusted")

// StableError says why the term and vote of a group cannot be trusted.
type StableError struct {
	Group  uint64
	Reason string
	Cause  error // why the first copy is unreadable, if it is
}

func (e *StableError) Error() string {
	if e.Cause != nil {
		return fmt.Sprintf("raft: term and vote of group %d: %s: %v", e.Group, e.Reason, e.Cause)
	}
	return fmt.Sprintf("raft: term and vote of group %d: %s", e.Group, e.Reason)
}
func (e *StableError) Unwrap() []error {
	if e.Cause != nil {
		return []error{ErrStable, e.Cause}
	}
	return []error{ErrStable}
}
