package kafka

import (
	"cmp"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/proto/wire"
)

// deleteRecords moves the start of partitions, as `tidewire stream purge` does.
func (c *conn) deleteRecords(req *kmsg.DeleteRecordsRequest, resp *kmsg.DeleteRecordsResponse) {
	find := finder{conn: c}
	for _, t := range req.Topics {
		result := kmsg.DeleteRecordsResponseTopic{Topic: t.Topic}
		for _, asked := range t.Partitions {
			one := kmsg.DeleteRecordsResponseTopicPartition{Partition: asked.Partition, LowWatermark: -1}
			p, err := find.partition(t.Topic, asked.Partition)
			if err == nil {
				err = c.purge(p, asked.Offset)
			}
			one.ErrorCode = c.errorCode(c.server.Undecided(notApplied, inTopic(t.Topic, err)))
			if err == nil {
				one.LowWatermark = int64(p.Start())
			}
			result.Partitions = append(result.Partitions, one)
		}
		resp.Topics = append(resp.Topics, result)
	}
}

// purge deletes the records below an offset. If the offset is the special value latest, it deletes all records.
func (c *conn) purge(p *replica.Partition, below int64) error {
	ctx, cancel := c.changeContext()
	defer cancel()
	if err := p.CheckLeads(); err != nil {
		return err
	}
	st := c.server.engine.LatestOf(p)
	if settingsIn(st).compactOnly {
		denied := c.caller.May(auth.EraseRecords, st.Name, st.AllSubjects()...)
		return cmp.Or(denied, refused(kerr.PolicyViolation,
			"Topic %s is only compacted, so DeleteRecords would remove live keys. Set %s=compact,delete first.",
			st.Name, cleanupPolicy))
	}
	e := api.Erase{Stream: st.ID, Partition: &p.Number}
	switch {
	case below < latest:
		return refused(kerr.OffsetOutOfRange, "No record has the offset %d.", below)
	case below != latest:
		e.Before = &wire.Start{From: wire.FromOffset, Value: uint64(below)}
	}
	_, err := c.caller.Erase(ctx, e)
	return err
}
