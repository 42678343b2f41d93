package kafka

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/frontend/kafka/coordinator"
)

func (c *conn) heartbeat(req *kmsg.HeartbeatRequest, resp *kmsg.HeartbeatResponse) {
	r := coordinator.Ref{Group: req.Group, Member: req.MemberID, Instance: orEmpty(req.InstanceID), Generation: req.Generation}
	resp.ErrorCode = c.memberCode(c.asMember(r, func(all *coordinator.Coordinator, now time.Time) error { return all.Heartbeat(now, r) }))
}
