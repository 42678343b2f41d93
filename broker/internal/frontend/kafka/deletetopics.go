package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/internal/catalog"
)

// deleteTopics deletes streams as `tidewire stream rm` does: an operator can undelete them for a while.
func (c *conn) deleteTopics(req *kmsg.DeleteTopicsRequest, resp *kmsg.DeleteTopicsResponse) {
	ctx, cancel := c.changeContext()
	defer cancel()
	find := finder{conn: c}
	for _, name := range req.TopicNames { // before version 6
		req.Topics = append(req.Topics, kmsg.DeleteTopicsRequestTopic{Topic: &name})
	}
	for _, t := range req.Topics {
		result := kmsg.DeleteTopicsResponseTopic{Topic: t.Topic, TopicID: t.TopicID}
		st, err := find.deleteTopic(ctx, t)
		result.ErrorCode, result.ErrorMessage = c.changeFailure(notApplied, err)
		if err == nil {
			result.Topic = &st.Name
			result.TopicID = topicID(st)
		}
		resp.Topics = append(resp.Topics, result)
	}
	c.server.engine.Spread(ctx)
}

// deleteTopic deletes the stream that a request names, either by name or by topic ID.
func (f *finder) deleteTopic(ctx context.Context, t kmsg.DeleteTopicsRequestTopic) (*catalog.Stream, error) {
	const validateOnly = false
	name := orEmpty(t.Topic)
	if t.TopicID == [16]byte{} {
		if _, err := f.stream(name); err != nil {
			return nil, err
		}
		return f.caller.DeleteStream(ctx, name, validateOnly)
	}
	if name != "" {
		return nil, refused(kerr.InvalidRequest, "Give the name of a topic or its id, not both.")
	}
	st, err := f.streamWithID(t.TopicID)
	if err != nil {
		return nil, err
	}
	// the ETag protects a newer stream with the same name
	return f.caller.DeleteStream(ctx, st.Name, validateOnly, catalog.WithETag(st.ETag()))
}
