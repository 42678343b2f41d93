package jsapi

import "time"

// Place is a position, for a client.
type Place struct {
	Consumer uint64     `json:"consumer_seq"`
	Stream   uint64     `json:"stream_seq"`
	Active   *time.Time `json:"last_active,omitempty"`
}

// ConsumerInfo describes a consumer.
type ConsumerInfo struct {
	Stream      string          `json:"stream_name"`
	Name        string          `json:"name"`
	Created     time.Time       `json:"created"`
	Config      *ConsumerConfig `json:"config"`
	Delivered   Place           `json:"delivered"`
	Floor       Place           `json:"ack_floor"`
	AckPending  int             `json:"num_ack_pending"`
	Redelivered int             `json:"num_redelivered"`
	Waiting     int             `json:"num_waiting"`
	Pending     uint64          `json:"num_pending"`
	PushBound   bool            `json:"push_bound,omitempty"`
	Cluster     *Cluster        `json:"cluster,omitempty"`
	Time        time.Time       `json:"ts"`
}
