package kafka

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/engine/coordinator"
)

// leaveGroup removes members from a group. Before version 3, a request names one member; later ones name a list.
func (c *conn) leaveGroup(req *kmsg.LeaveGroupRequest, resp *kmsg.LeaveGroupResponse) {
	leave := func(member string, instance *string) int16 {
		r := coordinator.Ref{Group: req.Group, Member: member, Instance: orEmpty(instance)}
		return c.memberCode(req.Group, c.caller.Groups().Leave(r))
	}
	if req.Version < 3 {
		resp.ErrorCode = leave(req.MemberID, nil)
		return
	}
	resp.ErrorCode = c.memberCode(req.Group, c.server.engine.Groups.Coordinates())
	if resp.ErrorCode != 0 {
		return
	}
	for _, m := range req.Members {
		resp.Members = append(resp.Members, kmsg.LeaveGroupResponseMember{
			MemberID:   m.MemberID,
			InstanceID: m.InstanceID,
			ErrorCode:  leave(m.MemberID, m.InstanceID),
		})
	}
}
