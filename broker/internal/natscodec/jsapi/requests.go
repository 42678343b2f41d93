package jsapi

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"
)

// GetRequest names a message.
type GetRequest struct {
	Seq       uint64    `json:"seq"`
	Time      time.Time `json:"start_time"` // in the place of Seq
	Last      string    `json:"last_by_subj"`
	Next      string    `json:"next_by_subj"` // the first from Seq on
	NoHeaders bool      `json:"no_hdr"`
}

// Filter returns the subjects among which find looks; "" for all.
func (r *GetRequest) Filter() string { return cmp.Or(r.Last, r.Next) }

// Empty reports whether the request names no message.
func (r *GetRequest) Empty() bool { return r.Seq == 0 && r.Time.IsZero() && r.Filter() == "" }

// Ambiguous reports whether the request names its message in two ways.
func (r *GetRequest) Ambiguous() bool {
	return r.Last != "" && (r.Next != "" || r.Seq > 0 || !r.Time.IsZero()) || r.Seq > 0 && !r.Time.IsZero()
}

// InfoRequest asks for the state of a stream.
type InfoRequest struct {
	Filter  string `json:"subjects_filter"`
	Offset  int    `json:"offset"`
	Deleted bool   `json:"deleted_details"`
}

// PurgeRequest names messages: all, those below a sequence, or all but the newest; with a filter only those whose subject matches.
type PurgeRequest struct {
	Seq    uint64 `json:"seq"`
	Filter string `json:"filter"`
	Keep   uint64 `json:"keep"`
}

// DeleteRequest names a message to delete.
type DeleteRequest struct {
	Seq     uint64 `json:"seq"`
	NoErase bool   `json:"no_erase"` // its bytes may stay on the disks for a while
}

// Decode reads the JSON of a request into a struct. An empty request is an empty object. It refuses a field that is set, and that the struct lacks.
func Decode(data []byte, into any) error {
	if len(bytes.TrimSpace(data)) == 0 {
		return nil
	}
	var given map[string]json.RawMessage
	if err := errors.Join(json.Unmarshal(data, &given), json.Unmarshal(data, into)); err != nil {
		return Refuse(400, 10025, "invalid JSON: %v", err)
	}
	known := namesOf(reflect.TypeOf(into).Elem())
	for _, name := range slices.Sorted(maps.Keys(given)) {
		if !known[name] && !unset(given[name]) {
			return Refuse(400, 10003, "Tidewire does not have the field %s of this request: leave it out", name)
		}
	}
	return nil
}

// namesOf returns the names of the fields of a struct in JSON.
func namesOf(t reflect.Type) map[string]bool {
	names := make(map[string]bool)
	for f := range t.Fields() {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		names[name] = true
	}
	return names
}

// ListRequest asks for a part of a list.
type ListRequest struct {
	Offset  int    `json:"offset"`
	Subject string `json:"subject"`
}
