package jsapi

import (
	"cmp"
)

// GetRequest names a message.
type GetRequest struct {
	Seq   uint64 `json:"seq"`
	Last  string `json:"last_by_subj"`
	Next  string `json:"next_by_subj"` // the first from Seq on
	Batch int    `json:"batch"`
}

// Filter returns the subjects among which find looks; "" for all.
func (r *GetRequest) Filter() string { return cmp.Or(r.Last, r.Next) }

// Ambiguous reports whether the request names its message in two ways.
func (r *GetRequest) Ambiguous() bool { return r.Last != "" && (r.Next != "" || r.Seq > 0) }

// ListRequest asks for a part of a list.
type ListRequest struct {
	Offset  int    `json:"offset"`
	Subject string `json:"subject"`
}
