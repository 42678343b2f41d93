package jsapi

import "time"

// SequencePair is a consumer's position as JetStream reports it: a consumer sequence and a stream sequence.
type SequencePair struct {
	Consumer uint64    `json:"consumer_seq"`
	Stream   uint64    `json:"stream_seq"`
	Active   time.Time `json:"last_active,omitzero"`
}

// ConsumerInfo describes a consumer.
type ConsumerInfo struct {
	Stream      string          `json:"stream_name"`
	Name        string          `json:"name"`
	Created     time.Time       `json:"created"`
	Config      *ConsumerConfig `json:"config"`
	Delivered   SequencePair    `json:"delivered"`
	Floor       SequencePair    `json:"ack_floor"`
	AckPending  int             `json:"num_ack_pending"`
	Redelivered int             `json:"num_redelivered"`
	Waiting     int             `json:"num_waiting"`
	Pending     uint64          `json:"num_pending"`
	PushBound   bool            `json:"push_bound,omitempty"`
	Paused      bool            `json:"paused,omitempty"`
	PausedFor   time.Duration   `json:"pause_remaining,omitempty"`
	Halted      string          `json:"tidewire_halted,omitempty"` // why a push consumer may deliver nothing
	Cluster     *Cluster        `json:"cluster,omitempty"`
	Time        time.Time       `json:"ts"`
}

// NewConsumerInfo returns the part of a consumer's info that follows from its settings. nodes are the stream's nodes.
// All of them store the consumer, but the info lists no more replicas than the client has asked for, as clients expect.
func NewConsumerInfo(stream string, k *StoredConsumer, nodes Cluster, now time.Time) *ConsumerInfo {
	c := k.Config
	pause := k.Config.Pause(now)
	if c.Replicas > 0 {
		nodes.Replicas = nodes.Replicas[:min(len(nodes.Replicas), c.Replicas-1)]
	}
	return &ConsumerInfo{
		Stream:    stream,
		Name:      c.Name,
		Created:   k.Created,
		Config:    c,
		Paused:    pause.Paused,
		PausedFor: pause.Remaining,
		Cluster:   &nodes,
		Time:      now.UTC(),
	}
}
