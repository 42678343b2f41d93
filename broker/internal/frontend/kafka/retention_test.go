package kafka_test

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/interop/kafkatopic"
)

func TestRetentionOfZero(t *testing.T) {
	t.Parallel()
	n := loneNode(t, func(c *env.Config) { c.KeepInterval = 10 * time.Millisecond })
	c := dialRaw(t, n)
	has := func(topic, config string, limit time.Duration) {
		t.Helper()
		c.describes(kmsg.ConfigResourceTypeTopic, topic, "retention.ms="+config)
		if got := n.Catalog.State().Stream(topic).Retention.MaxAge; got != limit {
			t.Errorf("%s has the limit %s, want %s", topic, got, limit)
		}
	}
	c.create("a", 1)
	c.stores("a", batchOf(valued("x", "y")...), 0)
	c.setConfig("a", "retention.ms", "0")
	nodetest.Eventually(t, "the records are deleted", func() bool { return c.offsetAt("a", -2).Offset == 2 })
	c.setConfig("a", "segment.ms", "1000")
	has("a", "0", time.Millisecond)
	c.setConfig("a", "retention.ms", "1")
	has("a", "1", time.Millisecond)
	c.replaceConfigs("a", "retention.ms=0")
	c.replaceConfigs("a")
	has("a", "-1", 0)

	c.create("keys", 1, "cleanup.policy=compact", "retention.ms=0")
	has("keys", "0", 0)
	c.setConfig("keys", "cleanup.policy", "compact,delete")
	has("keys", "0", time.Millisecond)

	// Version 0.2.0 takes this from a restore, and sets no limit for it.
	stored := streamnotes.KafkaChanges(kafkatopic.Settings{kafkatopic.RetentionTime: "0"}, nil)
	nodetest.CreateOn(t, n, catalog.StreamSpec{Name: "old", KeepLatest: 1, Notes: stored})
	has("old", "-1", 0)
	c.setConfig("old", "cleanup.policy", "compact,delete")
	has("old", "-1", 0)
}
