package kafka

import (
	"bytes"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/engine/coordinator"
)

// syncGroup takes the assignments from the group's leader, and returns to each member its own.
func (c *conn) syncGroup(req *kmsg.SyncGroupRequest, resp *kmsg.SyncGroupResponse) {
	r := coordinator.SyncRequest{
		Group:        req.Group,
		Member:       req.MemberID,
		Instance:     orEmpty(req.InstanceID),
		Generation:   req.Generation,
		ProtocolType: req.ProtocolType,
		Protocol:     req.Protocol,
		Assignments:  make(map[string][]byte, len(req.GroupAssignment)),
	}
	for _, a := range req.GroupAssignment {
		r.Assignments[a.MemberID] = bytes.Clone(a.MemberAssignment)
	}
	synced, err := c.caller.Groups().Sync(c.ctx, r)
	resp.ErrorCode = c.memberCode(req.Group, err)
	if err == nil {
		c.server.lastMemberRequest.Store(new(time.Now()))
		resp.ProtocolType = &synced.ProtocolType
		resp.Protocol = &synced.Protocol
		resp.MemberAssignment = synced.Assignment
	}
}

// readSyncGroup decodes a request as req.ReadFrom does, but with little memory: it drops tags, and limits the number of
// assignments. So the leader of the largest group can send its request to a small node.
func readSyncGroup(req *kmsg.SyncGroupRequest, body []byte) error {
	r := &kbin.Reader{Src: body}
	text := r.String
	nullable := r.NullableString
	data := r.Bytes
	length := r.ArrayLen
	skipTags := func() {}
	if req.IsFlexible() {
		text = r.CompactString
		nullable = r.CompactNullableString
		data = r.CompactBytes
		length = r.CompactArrayLen
		skipTags = func() {
			for n := r.Uvarint(); n > 0 && r.Ok(); n-- {
				r.Uvarint()
				r.Span(int(r.Uvarint()))
			}
		}
	}
	req.Group = text()
	req.Generation = r.Int32()
	req.MemberID = text()
	if req.Version >= 3 {
		req.InstanceID = nullable()
	}
	if req.Version >= 5 {
		req.ProtocolType = nullable()
		req.Protocol = nullable()
	}
	count := max(length(), 0)
	if count > coordinator.MaxMembers {
		return kerr.GroupMaxSizeReached
	}
	req.GroupAssignment = make([]kmsg.SyncGroupRequestGroupAssignment, count)
	for i := range req.GroupAssignment {
		req.GroupAssignment[i] = kmsg.SyncGroupRequestGroupAssignment{MemberID: text(), MemberAssignment: data()}
		skipTags()
	}
	skipTags()
	return r.Complete()
}
