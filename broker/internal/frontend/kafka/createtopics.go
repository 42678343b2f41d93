package kafka

import (
	"context"
	"errors"
	"math"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// byDefault, as the number of partitions or replicas, leaves the choice to the cluster.
const byDefault = -1

var errAssignment = refused(kerr.InvalidReplicaAssignment,
	"Tidewire places replicas by itself. Leave out the assignment; tidewire cluster moves them.")

// createTopics creates a stream for each topic, and reports its settings.
func (c *conn) createTopics(req *kmsg.CreateTopicsRequest, resp *kmsg.CreateTopicsResponse) {
	for i := range req.Topics {
		result := kmsg.NewCreateTopicsResponseTopic()
		result.Topic = req.Topics[i].Topic
		st, err := c.createTopic(&req.Topics[i], req.ValidateOnly)
		result.ErrorCode, result.ErrorMessage = c.changeFailure(st != nil && !req.ValidateOnly, inTopic(result.Topic, err))
		if err == nil {
			result.NumPartitions = int32(len(st.Partitions))
			result.ReplicationFactor = int16(st.Replicas)
			if !req.ValidateOnly {
				result.TopicID = topicID(st)
			}
			for _, s := range topicConfigs(st) {
				result.Configs = append(result.Configs, kmsg.CreateTopicsResponseTopicConfig{
					Name:     s.Name,
					Value:    s.Value,
					ReadOnly: s.ReadOnly,
					Source:   int8(s.Source),
				})
			}
		}
		resp.Topics = append(resp.Topics, result)
	}
}

// createTopic creates the stream for one topic. With check, it only validates.
func (c *conn) createTopic(t *kmsg.CreateTopicsRequestTopic, check bool) (*catalog.Stream, error) {
	nodes := max(len(c.server.Catalog.State().Nodes), 1)
	switch {
	case wire.ValidStreamName(t.Topic) != nil:
		return nil, errTopicName
	case len(t.ReplicaAssignment) > 0:
		return nil, errAssignment
	case t.NumPartitions != byDefault && (t.NumPartitions < 1 || t.NumPartitions > catalog.MaxPartitions):
		return nil, refused(kerr.InvalidPartitions,
			"A topic has 1 to %d partitions, not %d.", catalog.MaxPartitions, t.NumPartitions)
	case t.ReplicationFactor != byDefault &&
		(t.ReplicationFactor < 1 || int(t.ReplicationFactor) > min(nodes, math.MaxUint8)):
		return nil, refused(kerr.InvalidReplicationFactor,
			"The replication factor is %d. Use 1 to the number of nodes, which is %d, or -1 for the default.",
			t.ReplicationFactor, nodes)
	}
	s := settingsIn(new(catalog.Stream))
	for _, given := range t.Configs {
		if err := s.set(given.Name, given.Value); err != nil {
			return nil, err
		}
	}
	limit := s.recordLimit()
	notes := s.notes(nil)
	spec := c.specOf(t.Topic)
	spec.Replicas = uint8(max(t.ReplicationFactor, 0))
	spec.Retention = s.retention()
	spec.Notes = notes
	if limit != nil {
		spec.RecordLimit = *limit
	}
	if t.NumPartitions != byDefault {
		spec.Partitions = uint32(t.NumPartitions)
	}
	spec.KeepLatest = s.keepLatest()
	return c.create(spec, check)
}

// specOf returns the stream for a new topic. It captures only its name: with NAME.> too, the topics a and a.b would
// overlap.
func (c *conn) specOf(topic string) catalog.StreamSpec {
	return catalog.StreamSpec{Name: topic, Subjects: []string{topic}, Partitions: uint32(c.server.Config().KafkaPartitions)}
}

// create creates a stream, and returns when all nodes know it: some clients fail if their next Metadata lacks it.
func (c *conn) create(spec catalog.StreamSpec, check bool) (*catalog.Stream, error) {
	ctx, cancel := c.changeContext()
	defer cancel()
	st, err := c.caller.CreateStream(ctx, spec, check)
	created := err == nil && !check
	if created || errors.Is(err, catalog.ErrStreamExists) {
		c.server.engine.Spread(ctx)
	}
	return st, err
}

// changeContext returns the context for a change of a stream.
func (c *conn) changeContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(c.server.open, env.RequestTimeout)
}

// notApplied, as the argument partly of changeFailure, says that no part of the change was made.
const notApplied = false

// changeFailure returns the Kafka code and message for the error of a change to a stream; 0 and nil for no error.
// partly says that a part of the change was made.
func (c *conn) changeFailure(partly bool, err error) (int16, *string) {
	code, words := c.failure(c.server.Undecided(partly, err))
	if code == kerr.NotLeaderForPartition.Code {
		code = kerr.NotController.Code
	}
	return code, words
}
