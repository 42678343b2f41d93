package jsapi

import "time"

// Page is what requests for lists have in common.
type Page struct {
	Total  int `json:"total"`
	Offset int `json:"offset"`
	Limit  int `json:"limit"`
}

// Paged cuts a list to the part that the client has asked for.
func Paged[T any](all []T, offset, limit int) ([]T, Page) {
	offset = min(max(offset, 0), len(all))
	part := all[offset:min(offset+limit, len(all))]
	if part == nil {
		part = []T{} // clients expect a list
	}
	return part, Page{len(all), offset, limit}
}

// AccountOf returns the answer to INFO, for an account without limits.
func AccountOf(streams, consumers int) any {
	type limits struct {
		MaxMemory     int64 `json:"max_memory"`
		MaxStorage    int64 `json:"max_storage"`
		MaxStreams    int   `json:"max_streams"`
		MaxConsumers  int   `json:"max_consumers"`
		MaxAckPending int   `json:"max_ack_pending"`
		MemoryMax     int64 `json:"memory_max_stream_bytes"`
		StorageMax    int64 `json:"storage_max_stream_bytes"`
		BytesRequired bool  `json:"max_bytes_required"`
	}
	return struct {
		Memory    uint64         `json:"memory"`
		Storage   uint64         `json:"storage"`
		Reserved1 uint64         `json:"reserved_memory"`
		Reserved2 uint64         `json:"reserved_storage"`
		Streams   int            `json:"streams"`
		Consumers int            `json:"consumers"`
		Limits    limits         `json:"limits"`
		API       map[string]int `json:"api"`
	}{Streams: streams, Consumers: consumers, Limits: limits{-1, -1, -1, -1, -1, -1, -1, false}, API: map[string]int{"level": 0, "total": 0, "errors": 0}}
}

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
	Time        time.Time       `json:"ts"`
}

// StreamState is how a stream stands.
type StreamState struct {
	Messages   uint64            `json:"messages"`
	Bytes      uint64            `json:"bytes"`
	FirstSeq   uint64            `json:"first_seq"`
	FirstTime  time.Time         `json:"first_ts"`
	LastSeq    uint64            `json:"last_seq"`
	LastTime   time.Time         `json:"last_ts"`
	Subjects   int               `json:"num_subjects,omitempty"`
	BySubject  map[string]uint64 `json:"subjects,omitempty"`
	NumDeleted int               `json:"num_deleted,omitempty"`
	Consumers  int               `json:"consumer_count"`
}

// StreamInfo describes a stream.
type StreamInfo struct {
	Config  *StreamConfig `json:"config"`
	Created time.Time     `json:"created"`
	State   StreamState   `json:"state"`
	Time    time.Time     `json:"ts"`
}

// Created is the answer to a request that makes a stream.
type Created struct {
	*StreamInfo
	DidCreate bool `json:"did_create,omitempty"`
}

// Success is the answer to requests that only succeed or fail.
type Success struct {
	Success bool `json:"success"`
}
