package kafka_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
)

func (c *rawClient) topicID(topic string) [16]byte {
	c.t.Helper()
	req := &kmsg.MetadataRequest{Version: 10, Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}}}
	return askRaw[*kmsg.MetadataResponse](c, req).Topics[0].TopicID
}

func TestTopicIDs(t *testing.T) {
	t.Parallel()
	n := loneNode(t)
	c := dialRaw(t, n)
	remove := func() { askRaw[*kmsg.DeleteTopicsResponse](c, &kmsg.DeleteTopicsRequest{TopicNames: []string{"a"}}) }
	c.create("b", 1)
	c.create("a", 1)
	first, stream := c.topicID("a"), n.Catalog.State().Stream("a").ID
	if first == [16]byte{} || first == c.topicID("b") {
		t.Fatalf("a has the id %x, and b %x", first, c.topicID("b"))
	}
	remove()
	if c.create("a", 1); c.topicID("a") == first {
		t.Error("a re-created topic keeps its id")
	}
	remove()
	if _, err := nodetest.Operator(n).UndeleteStream(t.Context(), stream, false); err != nil || c.topicID("a") != first {
		t.Errorf("an undeleted topic has the id %x, want %x: %v", c.topicID("a"), first, err)
	}

	other := loneNode(t)
	nodetest.CreateOn(t, other, catalog.StreamSpec{Name: "a", ID: stream, Restoring: true})
	if got := dialRaw(t, other).topicID("a"); got != first {
		t.Errorf("a restored topic has the id %x, want %x", got, first)
	}

}
