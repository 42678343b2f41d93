package jsapi

import (
	"maps"
	"slices"
	"time"
)

// Page has the paging fields that all answers with a list have in common.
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
	return part, Page{Total: len(all), Offset: offset, Limit: limit}
}

// StreamState is the "state" of a stream's info.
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

// subjectsPage is how many subjects one answer lists.
const subjectsPage = 100_000

// PagedFrom cuts the subjects to the part that begins at an offset, and returns the answer.
func (i *StreamInfo) PagedFrom(offset int) any {
	names := slices.Sorted(maps.Keys(i.State.BySubject))
	part, place := Paged(names, offset, subjectsPage)
	if len(part) < len(names) {
		some := make(map[string]uint64, len(part))
		for _, name := range part {
			some[name] = i.State.BySubject[name]
		}
		i.State.BySubject = some
	}
	return struct {
		Page
		*StreamInfo
	}{Page: place, StreamInfo: i}
}

// StreamNames is the answer to STREAM.NAMES.
type StreamNames struct {
	Page
	Streams []string `json:"streams"`
}

// StreamList is the answer to STREAM.LIST.
type StreamList struct {
	Page
	Streams []*StreamInfo `json:"streams"`
	Missing []string      `json:"missing,omitempty"` // streams that cannot be described now
}

// ConsumerNames is the answer to CONSUMER.NAMES.
type ConsumerNames struct {
	Page
	Consumers []string `json:"consumers"`
}

// ConsumerList is the answer to CONSUMER.LIST.
type ConsumerList struct {
	Page
	Consumers []*ConsumerInfo `json:"consumers"`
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

// Purged is the answer to STREAM.PURGE.
type Purged struct {
	Success bool   `json:"success"`
	Purged  uint64 `json:"purged"`
}
