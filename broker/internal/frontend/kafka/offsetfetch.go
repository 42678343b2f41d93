package kafka

import (
	"cmp"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/consume"
)

// offsetFetch returns the committed offsets of a group. It reports that a partition has no offset only if the leader
// confirms that, because the client may then skip to the end of the partition.
func (c *conn) offsetFetch(req *kmsg.OffsetFetchRequest, resp *kmsg.OffsetFetchResponse) {
	refusal := c.server.engine.Groups.Coordinates() // nil if this node is the group coordinator
	if req.Topics == nil && req.Version >= 2 {
		c.fetchAllOffsets(req.Group, refusal, resp)
		return
	}
	named := c.namedOffsets()
	asked := make([][]*consume.Offset, len(req.Topics))
	for i, t := range req.Topics {
		for _, partition := range t.Partitions {
			if refusal != nil {
				asked[i] = append(asked[i], &consume.Offset{Partition: uint32(partition)})
			} else if o, repeated := named.lookup(t.Topic, partition); !repeated {
				asked[i] = append(asked[i], o)
			}
		}
	}
	c.caller.Groups().FetchOffsets(c.ctx, req.Group, named.valid())
	resp.ErrorCode = c.offsetCode(req.Group, refusal)
	for i, t := range req.Topics {
		result := kmsg.OffsetFetchResponseTopic{Topic: t.Topic}
		for _, o := range asked[i] {
			p := fetchedOffset(o)
			switch code := c.offsetCode(req.Group, o.Err); code {
			case 0, kerr.UnknownTopicOrPartition.Code: // Kafka too has no offset there
			case kerr.TopicAuthorizationFailed.Code, kerr.InvalidTopicException.Code:
				p.ErrorCode = code
			default: // clients expect the other errors for the whole group
				resp.ErrorCode = cmp.Or(resp.ErrorCode, code)
			}
			result.Partitions = append(result.Partitions, p)
		}
		resp.Topics = append(resp.Topics, result)
	}
	if resp.ErrorCode == 0 {
		return
	}
	for _, t := range resp.Topics { // version 1 has no code for the group
		for i, p := range t.Partitions {
			t.Partitions[i] = fetchedOffset(&consume.Offset{Partition: uint32(p.Partition)})
			t.Partitions[i].ErrorCode = resp.ErrorCode
		}
	}
}

// fetchAllOffsets answers a request without topics, which asks for all offsets of the group. If err is not nil, it only
// reports that error.
func (c *conn) fetchAllOffsets(group string, err error, resp *kmsg.OffsetFetchResponse) {
	var offsets []*consume.Offset
	if err == nil {
		offsets, err = c.caller.Groups().AllOffsets(c.ctx, group)
	}
	resp.ErrorCode = c.offsetCode(group, err)
	for i, o := range offsets {
		if i == 0 || o.Stream != offsets[i-1].Stream {
			resp.Topics = append(resp.Topics, kmsg.OffsetFetchResponseTopic{Topic: o.Stream.Name})
		}
		t := &resp.Topics[len(resp.Topics)-1]
		t.Partitions = append(t.Partitions, fetchedOffset(o))
	}
}

func fetchedOffset(o *consume.Offset) kmsg.OffsetFetchResponseTopicPartition {
	p := kmsg.OffsetFetchResponseTopicPartition{
		Partition:   int32(o.Partition),
		Offset:      -1,
		LeaderEpoch: noEpoch,
		Metadata:    new(""),
	}
	if o.Found && o.Err == nil {
		p.Offset = int64(o.Next)
		p.Metadata = &o.Metadata
	}
	return p
}
