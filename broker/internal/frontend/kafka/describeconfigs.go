package kafka

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var errOnlyTopics = refused(kerr.InvalidRequest, "Kafka's clients can use only the settings of topics. Use tidewire config for those of a node.")

// describedCost is about what the settings of a topic take in a response.
const describedCost = 2 << 10

func (c *conn) describeConfigs(req *kmsg.DescribeConfigsRequest, resp *kmsg.DescribeConfigsResponse) {
	find := finder{conn: c}
	for _, r := range req.Resources {
		told := kmsg.DescribeConfigsResponseResource{ResourceType: r.ResourceType, ResourceName: r.ResourceName}
		var err error
		switch r.ResourceType {
		case kmsg.ConfigResourceTypeBroker: // tools ask for these when they start, and go on without any
		case kmsg.ConfigResourceTypeTopic:
			told.Configs, err = describeTopic(&find, r.ResourceName, r.ConfigNames)
		default:
			err = errOnlyTopics
		}
		told.ErrorCode, told.ErrorMessage = c.failure(err)
		resp.Resources = append(resp.Resources, told)
	}
}

// describeTopic returns the settings with these names; without names, all.
func describeTopic(find *finder, topic string, names []string) ([]kmsg.DescribeConfigsResponseResourceConfig, error) {
	st, err := find.stream(topic)
	if err == nil {
		err = find.held.Take(describedCost)
	}
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(settingsOf(st), func(s kmsg.DescribeConfigsResponseResourceConfig) bool {
		return len(names) > 0 && !slices.Contains(names, s.Name)
	}), nil
}
