package kafka

import (
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/frontend/kafka/coordinator"
)

// dead is the state of a group that does not exist. A client that may not know of a group gets it too.
const dead coordinator.State = "Dead"

func (c *conn) describeGroups(req *kmsg.DescribeGroupsRequest, resp *kmsg.DescribeGroupsResponse) {
	stored := sync.OnceValues(c.storedGroups)
	for _, group := range distinct(req.Groups) {
		about := coordinator.Description{State: dead}
		err := c.inGroup(group, func(all *coordinator.Coordinator, _ time.Time) error {
			if c.seesGroup(all, group) {
				about = all.Describe(group)
			}
			return nil
		})
		if err == nil && about.State == dead {
			var names []string
			names, err = stored()
			if _, has := slices.BinarySearch(names, group); has {
				about = withoutMembers
			}
		}
		told := kmsg.NewDescribeGroupsResponseGroup()
		told.Group, told.ErrorCode, told.State, told.ProtocolType = group, c.offsetCode(err), string(about.State), about.ProtocolType
		if req.IncludeAuthorizedOperations {
			told.AuthorizedOperations = 1<<kmsg.ACLOperationRead | 1<<kmsg.ACLOperationDescribe | 1<<kmsg.ACLOperationDelete
		}
		for _, m := range about.Members {
			member := kmsg.DescribeGroupsResponseGroupMember{MemberID: m.ID, InstanceID: orNull(m.Instance), ClientID: m.ClientID, ClientHost: m.Host}
			if about.State == coordinator.Stable { // otherwise they are about to change
				told.Protocol, member.ProtocolMetadata, member.MemberAssignment = about.Protocol, m.Metadata, m.Assignment
			}
			told.Members = append(told.Members, member)
		}
		resp.Groups = append(resp.Groups, told)
	}
}
