package kafka

import (
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/engine/coordinator"
)

// dead is the state of a group that does not exist. A client that may not know of a group gets it too.
const dead coordinator.State = "Dead"

// describeGroups returns the state and members of groups. A group without members exists only if it has committed
// offsets.
func (c *conn) describeGroups(req *kmsg.DescribeGroupsRequest, resp *kmsg.DescribeGroupsResponse) {
	groups := distinct(req.Groups)
	stored := sync.OnceValues(func() (map[string]bool, error) { return c.caller.Groups().WithOffsets(c.ctx, groups) })
	for _, group := range groups {
		about, err := c.caller.Groups().Describe(group)
		if about.State == coordinator.Empty {
			var has map[string]bool
			has, err = stored()
			if has[group] {
				about.ProtocolType = consumerProtocol
			} else {
				about.State = dead
			}
		}
		result := kmsg.NewDescribeGroupsResponseGroup()
		result.Group = group
		result.ErrorCode = c.offsetCode(group, err)
		result.State = string(about.State)
		result.ProtocolType = about.ProtocolType
		if req.IncludeAuthorizedOperations && err == nil {
			result.AuthorizedOperations = 1<<kmsg.ACLOperationRead | 1<<kmsg.ACLOperationDescribe | 1<<kmsg.ACLOperationDelete
		}
		for _, m := range about.Members {
			member := kmsg.DescribeGroupsResponseGroupMember{
				MemberID:   m.ID,
				InstanceID: orNull(m.Instance),
				ClientID:   m.ClientID,
				ClientHost: m.Host,
			}
			if about.State == coordinator.Stable { // otherwise they are about to change
				result.Protocol = about.Protocol
				member.ProtocolMetadata = m.Metadata
				member.MemberAssignment = m.Assignment
			}
			result.Members = append(result.Members, member)
		}
		resp.Groups = append(resp.Groups, result)
	}
}
