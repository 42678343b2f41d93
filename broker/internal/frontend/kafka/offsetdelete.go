package kafka

import (
	"github.com/twmb/franz-go/pkg/kmsg"
)

// offsetDelete removes the offsets of a group in topics to which none of its members subscribes.
func (c *conn) offsetDelete(req *kmsg.OffsetDeleteRequest, resp *kmsg.OffsetDeleteResponse) {
	named := c.namedOffsets()
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			named.of(t.Topic, p.Partition)
		}
	}
	resp.ErrorCode = c.offsetCode(req.Group, c.caller.Groups().DeleteOffsets(c.server.open, req.Group, named.open()))
	if resp.ErrorCode != 0 {
		return
	}
	for _, t := range req.Topics {
		told := kmsg.OffsetDeleteResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			o, _ := named.of(t.Topic, p.Partition)
			told.Partitions = append(told.Partitions, kmsg.OffsetDeleteResponseTopicPartition{Partition: p.Partition, ErrorCode: c.offsetCode(req.Group, o.Err)})
		}
		resp.Topics = append(resp.Topics, told)
	}
}
