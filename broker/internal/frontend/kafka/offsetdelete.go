package kafka

import (
	"cmp"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/frontend/kafka/coordinator"
)

// offsetDelete removes the offsets of a group in topics to which none of its members subscribes.
func (c *conn) offsetDelete(req *kmsg.OffsetDeleteRequest, resp *kmsg.OffsetDeleteResponse) {
	var subscribed []string
	seen := false
	err := c.inGroup(req.Group, func(all *coordinator.Coordinator, _ time.Time) error {
		subscribed, seen = slices.Sorted(all.Topics(req.Group)), c.seesGroup(all, req.Group)
		return nil
	})
	if err == nil && !seen {
		_, err = c.offsetsOf(req.Group)
	}
	if resp.ErrorCode = c.offsetCode(err); err != nil {
		return
	}
	named := c.namedOffsets()
	for _, t := range req.Topics {
		_, inUse := slices.BinarySearch(subscribed, t.Topic)
		for _, p := range t.Partitions {
			if o, _ := named.of(t.Topic, p.Partition); o.Err == nil && inUse {
				o.Err = cmp.Or(c.readsTopics(c.caller.May, slices.Values([]string{t.Topic})), error(kerr.GroupSubscribedToTopic))
			}
		}
	}
	c.caller.RemoveOffsets(c.door.open, req.Group, named.open())
	for _, t := range req.Topics {
		told := kmsg.OffsetDeleteResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			o, _ := named.of(t.Topic, p.Partition)
			told.Partitions = append(told.Partitions, kmsg.OffsetDeleteResponseTopicPartition{Partition: p.Partition, ErrorCode: c.offsetCode(o.Err)})
		}
		resp.Topics = append(resp.Topics, told)
	}
}
