package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/internal/catalog"
)

// deleteTopics deletes streams as `tidewire stream rm` does: an operator can undelete them for a while.
func (c *conn) deleteTopics(req *kmsg.DeleteTopicsRequest, resp *kmsg.DeleteTopicsResponse) {
	ctx, cancel := c.changing()
	defer cancel()
	find := finder{conn: c}
	for _, name := range req.TopicNames { // before version 6
		req.Topics = append(req.Topics, kmsg.DeleteTopicsRequestTopic{Topic: &name})
	}
	for _, t := range req.Topics {
		told := kmsg.DeleteTopicsResponseTopic{Topic: t.Topic, TopicID: t.TopicID}
		st, err := find.deleteTopic(ctx, t)
		told.ErrorCode, told.ErrorMessage = c.changeFailure(false, err)
		if err == nil {
			told.Topic, told.TopicID = &st.Name, topicID(st)
		}
		resp.Topics = append(resp.Topics, told)
	}
	c.server.engine.Spread(ctx)
}

func (f *finder) deleteTopic(ctx context.Context, t kmsg.DeleteTopicsRequestTopic) (*catalog.Stream, error) {
	name := orEmpty(t.Topic)
	if t.TopicID == [16]byte{} {
		if _, err := f.stream(name); err != nil {
			return nil, err
		}
		return f.caller.DeleteStream(ctx, name, false)
	}
	if name != "" {
		return nil, refused(kerr.InvalidRequest, "Give the name of a topic or its id, not both.")
	}
	st, err := f.streamWithID(t.TopicID)
	if err != nil {
		return nil, err
	}
	return f.caller.DeleteStream(ctx, st.Name, false, catalog.WithETag(st.ETag())) // not a newer stream with its name
}
