package kafka

import "github.com/twmb/franz-go/pkg/kmsg"

// deleteTopics deletes streams as `tidewire stream rm` does: an operator can undelete them for a while.
func (c *conn) deleteTopics(req *kmsg.DeleteTopicsRequest, resp *kmsg.DeleteTopicsResponse) {
	ctx, cancel := c.changing()
	defer cancel()
	find := finder{conn: c}
	for _, topic := range req.TopicNames {
		_, err := find.stream(topic)
		if err == nil {
			_, err = c.caller.DeleteStream(ctx, topic, false)
		}
		told := kmsg.DeleteTopicsResponseTopic{Topic: &topic}
		told.ErrorCode, told.ErrorMessage = c.changeFailure(false, err)
		resp.Topics = append(resp.Topics, told)
	}
	c.door.engine.Spread(ctx)
}
