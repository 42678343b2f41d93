package kafka

import (
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/frontend/kafka/coordinator"
)

func (c *conn) deleteGroups(req *kmsg.DeleteGroupsRequest, resp *kmsg.DeleteGroupsResponse) {
	for _, group := range distinct(req.Groups) {
		resp.Groups = append(resp.Groups, kmsg.DeleteGroupsResponseGroup{Group: group, ErrorCode: c.offsetCode(c.deleteGroup(group))})
	}
}

// deleteGroup removes the offsets of a group without members, in the streams that the client may read.
func (c *conn) deleteGroup(group string) error {
	var offsets []*consume.Offset
	empty := func(all *coordinator.Coordinator, _ time.Time) error {
		if c.seesGroup(all, group) || len(offsets) > 0 && all.HasMembers(group) {
			return kerr.NonEmptyGroup
		}
		return nil
	}
	err := c.inGroup(group, empty)
	if err == nil {
		offsets, err = c.offsetsOf(group)
	}
	if err == nil {
		err = c.inGroup(group, empty)
	}
	if err != nil {
		return err
	}
	c.caller.RemoveOffsets(c.door.open, group, offsets)
	for _, o := range offsets {
		if o.Err != nil {
			return o.Err
		}
	}
	return nil
}

// offsetsOf returns the offsets of a group that the client may fetch, or kerr.GroupIDNotFound.
func (c *conn) offsetsOf(group string) ([]*consume.Offset, error) {
	offsets, err := c.caller.AllOffsets(c.ctx, group)
	if err == nil && len(offsets) == 0 {
		err = kerr.GroupIDNotFound
	}
	return offsets, err
}
