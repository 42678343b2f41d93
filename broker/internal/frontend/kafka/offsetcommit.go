package kafka

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/engine/coordinator"
)

// offsetCommit answers when the leaders have stored the offsets. A negative offset says that the client has none, and
// changes nothing.
func (c *conn) offsetCommit(req *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse) {
	r := coordinator.Ref{
		Group:      req.Group,
		Member:     req.MemberID,
		Instance:   orEmpty(req.InstanceID),
		Generation: req.Generation,
	}
	refusal := c.server.engine.Groups.Coordinates()
	named := c.namedOffsets()
	if refusal == nil {
		given := make(map[*consume.Offset]bool)
		for _, t := range req.Topics {
			for _, p := range t.Partitions {
				if o, _ := named.lookup(t.Topic, p.Partition); p.Offset >= 0 {
					o.Next = uint64(p.Offset)
					o.Metadata = orEmpty(p.Metadata)
					given[o] = true
				}
			}
		}
		// Not c.ctx: a client may commit, and close its connection without waiting for the answer.
		offsets := slices.DeleteFunc(named.valid(), func(o *consume.Offset) bool { return !given[o] })
		refusal = c.caller.Groups().CommitOffsets(c.server.open, r, offsets)
	}
	for _, t := range req.Topics {
		result := kmsg.OffsetCommitResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			err := refusal
			if err == nil {
				o, _ := named.lookup(t.Topic, p.Partition)
				err = inTopic(t.Topic, o.Err)
			}
			result.Partitions = append(result.Partitions, kmsg.OffsetCommitResponseTopicPartition{
				Partition: p.Partition,
				ErrorCode: c.offsetCode(req.Group, err),
			})
		}
		resp.Topics = append(resp.Topics, result)
	}
}
