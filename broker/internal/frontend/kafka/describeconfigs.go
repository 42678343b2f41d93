package kafka

import (
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/interop/kafkatopic"
)

type (
	describedConfig = kmsg.DescribeConfigsResponseResourceConfig
	configSynonym   = kmsg.DescribeConfigsResponseResourceConfigConfigSynonym
)

// describedCost is about how many bytes one setting takes in a response.
const describedCost = 384

// describeConfigs returns the settings of topics and brokers, under Kafka's names.
func (c *conn) describeConfigs(req *kmsg.DescribeConfigsRequest, resp *kmsg.DescribeConfigsResponse) {
	find := finder{conn: c}
	for _, r := range req.Resources {
		result := kmsg.DescribeConfigsResponseResource{ResourceType: r.ResourceType, ResourceName: r.ResourceName}
		all, err := find.configsOf(r.ResourceType, r.ResourceName)
		if err == nil {
			err = c.requestMemory.Take(int64(len(all)) * describedCost)
		}
		for _, config := range all {
			if !req.IncludeSynonyms {
				config.ConfigSynonyms = nil
			}
			if err == nil && (len(r.ConfigNames) == 0 || slices.Contains(r.ConfigNames, config.Name)) {
				result.Configs = append(result.Configs, config)
			}
		}
		result.ErrorCode, result.ErrorMessage = c.failure(err)
		resp.Resources = append(resp.Resources, result)
	}
}

func (f *finder) configsOf(kind kmsg.ConfigResourceType, name string) ([]describedConfig, error) {
	switch kind {
	case kmsg.ConfigResourceTypeBroker:
		if _, err := strconv.ParseInt(name, 10, 32); err != nil && name != "" {
			return nil, refused(kerr.InvalidRequest, "A broker id is a number, not %q.", name)
		}
		return f.brokerConfigs(name), nil
	case kmsg.ConfigResourceTypeTopic:
		st, err := f.stream(name)
		if err != nil {
			return nil, err
		}
		return topicConfigs(st), nil
	}
	return nil, refused(kerr.InvalidRequest, "Tidewire describes only the settings of topics and brokers.")
}

// topicConfigs returns the effective settings of a stream as Kafka topic configs.
func topicConfigs(st *catalog.Stream) (all []describedConfig) {
	add := func(c *kafkatopic.Config, value, byDefault string, isSet bool) {
		config := describedConfig{
			Name:       c.Name,
			Value:      &value,
			ConfigType: kmsg.ConfigType(c.Type),
			IsDefault:  !isSet,
			Source:     kmsg.ConfigSourceDefaultConfig,
		}
		if isSet {
			config.Source = kmsg.ConfigSourceDynamicTopicConfig
			config.ConfigSynonyms = []configSynonym{{Name: c.Name, Value: &value, Source: config.Source}}
		}
		if c.Broker != "" { // consoles take the default from here
			config.ConfigSynonyms = append(config.ConfigSynonyms, configSynonym{
				Name:   c.Broker,
				Value:  &byDefault,
				Source: kmsg.ConfigSourceDefaultConfig,
			})
		}
		all = append(all, config)
	}
	s := settingsIn(st)
	add(&kafkatopic.Config{Name: cleanupPolicy, Type: int8(kmsg.ConfigTypeList), Broker: "log.cleanup.policy"},
		s.policy(), "delete", s.compacts || !s.policyImplied)
	topic := kafkatopic.Topic{
		Settings:    s.configs(),
		Replicas:    int(st.Replicas),
		Compacted:   s.compacts,
		Tiered:      st.Tiering != nil,
		RecordLimit: st.RecordLimit,
	}
	if s.zeroRetention {
		topic.Settings[kafkatopic.RetentionTime] = "0"
	}
	for _, c := range kafkatopic.Configs {
		if value, _ := topic.Value(&c); value != "" {
			hasOwnLimit := c.Name == kafkatopic.MaxMessageBytes && st.RecordLimit != 0
			add(&c, value, topic.Default(&c), topic.Settings[c.Name] != "" || hasOwnLimit)
		}
	}
	return all
}
