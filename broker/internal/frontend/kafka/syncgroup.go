package kafka

import (
	"bytes"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/frontend/kafka/coordinator"
)

func (c *conn) syncGroup(req *kmsg.SyncGroupRequest, resp *kmsg.SyncGroupResponse) {
	r := coordinator.SyncRequest{Ref: coordinator.Ref{Group: req.Group, Member: req.MemberID, Instance: orEmpty(req.InstanceID), Generation: req.Generation},
		ProtocolType: req.ProtocolType, Protocol: req.Protocol, Assignments: make(map[string][]byte, len(req.GroupAssignment))}
	for _, a := range req.GroupAssignment {
		r.Assignments[a.MemberID] = bytes.Clone(a.MemberAssignment)
	}
	synced, err := await(c, func(answer func(coordinator.Synced, error)) error {
		return c.asMember(r.Ref, func(all *coordinator.Coordinator, now time.Time) error {
			all.Sync(now, r, answer)
			return nil
		})
	})
	if resp.ErrorCode = c.memberCode(err); err == nil {
		resp.ProtocolType, resp.Protocol, resp.MemberAssignment = &synced.ProtocolType, &synced.Protocol, synced.Assignment
	}
}
