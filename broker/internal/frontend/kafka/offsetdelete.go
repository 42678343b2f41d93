package kafka

import (
	"github.com/twmb/franz-go/pkg/kmsg"
)

// offsetDelete removes the offsets of a group in topics to which none of its members subscribes.
func (c *conn) offsetDelete(req *kmsg.OffsetDeleteRequest, resp *kmsg.OffsetDeleteResponse) {
	named := c.namedOffsets()
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			named.lookup(t.Topic, p.Partition)
		}
	}
	resp.ErrorCode = c.offsetCode(req.Group, c.caller.Groups().DeleteOffsets(c.server.open, req.Group, named.valid()))
	if resp.ErrorCode != 0 {
		return
	}
	for _, t := range req.Topics {
		result := kmsg.OffsetDeleteResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			o, _ := named.lookup(t.Topic, p.Partition)
			result.Partitions = append(result.Partitions, kmsg.OffsetDeleteResponseTopicPartition{
				Partition: p.Partition,
				ErrorCode: c.offsetCode(req.Group, o.Err),
			})
		}
		resp.Topics = append(resp.Topics, result)
	}
}
