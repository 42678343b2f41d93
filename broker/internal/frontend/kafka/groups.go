package kafka

import (
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/engine/coordinator"
	"github.com/tidewire/tidewire/broker/internal/engine/groups"
	"github.com/tidewire/tidewire/internal/interop/importnames"
	"github.com/tidewire/tidewire/proto/wire"
)

// groupCode converts an error about a group or its offsets to a Kafka code, and reports refusals. retryCode is the code
// that makes the client try again.
func (c *conn) groupCode(group string, err error, retryCode *kerr.Error) int16 {
	if err != nil && group != "" {
		err = env.Concerning(err, wire.About{Consumer: importnames.GroupName(group)})
	}
	if _, is := errors.AsType[*refusal](err); is || err == nil {
		return c.errorCode(err)
	}
	if groupErr, is := errors.AsType[*groups.Error](err); is {
		return c.refuse(groupErr.Code, groupErr.Message, err)
	}
	if code, is := errors.AsType[*kerr.Error](err); is {
		if advice, has := misconfigured[code]; has {
			return c.refuse(code, advice, err)
		}
		return code.Code
	}
	switch wireErr := c.server.WireError(err); {
	case wireErr.Code == wire.CodeConsumerExists:
		return c.refuse(kerr.GroupAuthorizationFailed, wireErr.Message, err)
	case wireErr.Code == wire.CodeTooLarge:
		return c.refuse(kerr.OffsetMetadataTooLarge, wireErr.Message, err)
	case wireErr.Code == wire.CodeOverloaded,
		wireErr.Code == wire.CodeNotLeader && retryCode == kerr.CoordinatorLoadInProgress:
		// clients retry these silently, so the node reports them
		return c.refuse(retryCode, wireErr.Message, err)
	case wireErr.Bits&wire.ErrorRetriable != 0:
		return retryCode.Code
	}
	return c.errorCode(err)
}

// misconfigured explains the errors of the coordinator that a retry does not cure.
var misconfigured = map[*kerr.Error]string{
	kerr.FencedInstanceID:          "Another member has joined the group with the same group.instance.id. Give each member its own.",
	kerr.InconsistentGroupProtocol: "The member shares no assignor with the rest of its group. Compare their partition.assignment.strategy.",
	kerr.InvalidSessionTimeout: fmt.Sprintf("The session timeout must be from %v to %v.", coordinator.MinSession,
		coordinator.MaxSession),
	kerr.GroupMaxSizeReached: fmt.Sprintf("A group has at most %d members.", coordinator.MaxMembers),
}

// memberCode returns the Kafka code for an error of a member's request to the coordinator.
func (c *conn) memberCode(group string, err error) int16 {
	return c.groupCode(group, err, kerr.CoordinatorNotAvailable)
}

// offsetCode returns the Kafka code for an error of a request that needs the leaders of partitions.
func (c *conn) offsetCode(group string, err error) int16 {
	return c.groupCode(group, err, kerr.CoordinatorLoadInProgress)
}

// orEmpty returns "" for a null string.
func orEmpty(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}

// orNull returns a null string for "".
func orNull(s string) *string {
	if s == "" {
		return nil
	}
	return &s
}

// distinct sorts names, and drops those that repeat. So a small request cannot ask for a large answer.
func distinct(names []string) []string {
	slices.Sort(names)
	return slices.Compact(names)
}
