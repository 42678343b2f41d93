package mirror

import (
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestCopiedConfigs(t *testing.T) {
	const topic, broker = kmsg.ConfigSourceDynamicTopicConfig, kmsg.ConfigSourceStaticBrokerConfig
	got := copiedConfigs([]kmsg.DescribeConfigsResponseResourceConfig{
		{Name: "message.timestamp.type", Value: new("LogAppendTime"), Source: broker},
		{Name: "segment.ms", Value: new("7"), Source: broker},
		{Name: "segment.bytes", Value: new("70"), Source: topic},
		{Name: "retention.ms", Value: new("7"), Source: topic},
		{Name: "vendor.feature", Value: new("on"), Source: topic},
		{Name: "flush.ms", Source: topic},
	})
	if want := []string{"message.timestamp.type=LogAppendTime", "segment.bytes=70"}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}
