package kafka

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/engine/coordinator"
)

// heartbeat keeps a member in its group. The error code tells the member if it must join again.
func (c *conn) heartbeat(req *kmsg.HeartbeatRequest, resp *kmsg.HeartbeatResponse) {
	r := coordinator.Ref{
		Group:      req.Group,
		Member:     req.MemberID,
		Instance:   orEmpty(req.InstanceID),
		Generation: req.Generation,
	}
	resp.ErrorCode = c.memberCode(req.Group, c.caller.Groups().Heartbeat(r))
	if resp.ErrorCode == 0 {
		c.server.lastMemberRequest.Store(new(time.Now()))
	}
}
