package kafka

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/internal/catalog"
)

// createPartitions raises the number of partitions of topics.
func (c *conn) createPartitions(req *kmsg.CreatePartitionsRequest, resp *kmsg.CreatePartitionsResponse) {
	find := finder{conn: c}
	for _, t := range req.Topics {
		st, err := find.stream(t.Topic)
		switch {
		case err != nil:
		case len(t.Assignment) > 0:
			err = errAssignment
		case int(t.Count) <= len(st.Partitions) || t.Count > catalog.MaxPartitions:
			err = refused(kerr.InvalidPartitions,
				"Topic %s has %d partitions. Ask for more than that, and for at most %d.", st.Name, len(st.Partitions),
				catalog.MaxPartitions)
		default:
			err = c.update(st, catalog.StreamUpdate{Partitions: new(uint32(t.Count))}, req.ValidateOnly)
		}
		result := kmsg.CreatePartitionsResponseTopic{Topic: t.Topic}
		result.ErrorCode, result.ErrorMessage = c.changeFailure(notApplied, inTopic(t.Topic, err))
		resp.Topics = append(resp.Topics, result)
	}
}

// update changes a stream, and waits until the other nodes know of the change. With check, it only validates.
func (c *conn) update(st *catalog.Stream, update catalog.StreamUpdate, check bool, options ...catalog.Option) error {
	ctx, cancel := c.changeContext()
	defer cancel()
	_, err := c.caller.UpdateStream(ctx, st.Name, update, check, options...)
	if err == nil && !check {
		c.server.engine.Spread(ctx)
	}
	return err
}
