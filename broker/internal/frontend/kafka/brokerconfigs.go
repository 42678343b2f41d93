package kafka

import (
	"fmt"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/interop/kafkatopic"
)

// brokerConfigs describes the node with Kafka's names. Every client may see these values: applications read them to
// create their topics. An empty id asks for the dynamic defaults of the cluster, and there are none. For the id of
// another node, it returns the values that all nodes share.
func (c *conn) brokerConfigs(id string) (all []describedConfig) {
	if id == "" {
		return nil
	}
	const (
		builtIn = kmsg.ConfigSourceDefaultConfig
		static  = kmsg.ConfigSourceStaticBrokerConfig
	)
	add := func(name string, value any, kind kmsg.ConfigType, source kmsg.ConfigSource) {
		text := fmt.Sprint(value)
		all = append(all, describedConfig{
			Name:           name,
			Value:          &text,
			ConfigType:     kind,
			ReadOnly:       true,
			Source:         source,
			IsDefault:      source == builtIn,
			ConfigSynonyms: []configSynonym{{Name: name, Value: &text, Source: source}},
		})
	}
	srv := c.server
	if id == strconv.FormatUint(srv.Identity.Node, 10) {
		add("broker.id", id, kmsg.ConfigTypeInt, static)
		add("node.id", id, kmsg.ConfigTypeInt, static)
		add("log.dirs", c.logDir(), kmsg.ConfigTypeString, static)
	}
	topic := kafkatopic.Topic{Replicas: min(max(len(srv.Catalog.State().Nodes), 1), catalog.DefaultReplicas)}
	add("auto.create.topics.enable", srv.createsOnDemand(), kmsg.ConfigTypeBoolean, static)
	add("num.partitions", srv.Config().KafkaPartitions, kmsg.ConfigTypeInt, static)
	add("default.replication.factor", topic.Replicas, kmsg.ConfigTypeInt, builtIn)
	add("delete.topic.enable", true, kmsg.ConfigTypeBoolean, builtIn)
	add("inter.broker.protocol.version", "2.8-IV1", kmsg.ConfigTypeString, builtIn) // consoles choose their requests by it
	add("socket.request.max.bytes", maxProduce, kmsg.ConfigTypeInt, builtIn)
	add("log.cleaner.enable", true, kmsg.ConfigTypeBoolean, builtIn)
	add("log.cleanup.policy", "delete", kmsg.ConfigTypeList, builtIn)
	for _, config := range kafkatopic.Configs {
		if config.Broker != "" {
			add(config.Broker, topic.Default(&config), kmsg.ConfigType(config.Type), builtIn)
		}
	}
	return all
}
