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
	Deleted    []uint64          `json:"deleted,omitempty"`
	Consumers  int               `json:"consumer_count"`
}

// StreamInfo describes a stream.
type StreamInfo struct {
	Config  *StreamConfig `json:"config"`
	Created time.Time     `json:"created"`
	State   StreamState   `json:"state"`
	Cluster *Cluster      `json:"cluster,omitempty"`
	Time    time.Time     `json:"ts"`
}

// Cluster says which nodes have a stream and its consumers.
type Cluster struct {
	Name     string    `json:"name,omitempty"`
	Leader   string    `json:"leader,omitempty"`
	Replicas []Replica `json:"replicas,omitempty"` // without the leader
}

// Replica is a node that follows the leader.
type Replica struct {
	Name    string        `json:"name"`
	Current bool          `json:"current"`
	Offline bool          `json:"offline,omitempty"`
	Active  time.Duration `json:"active"`
	Lag     uint64        `json:"lag,omitempty"`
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
