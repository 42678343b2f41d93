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

// GetRequest is the JSON of STREAM.MSG.GET. It names one message.
type GetRequest struct {
	Seq       uint64    `json:"seq"`
	Time      time.Time `json:"start_time"` // in the place of Seq
	Last      string    `json:"last_by_subj"`
	Next      string    `json:"next_by_subj"` // the first from Seq on
	NoHeaders bool      `json:"no_hdr"`
}

// Filter returns the filter of the subjects that the request searches; "" for all.
func (r *GetRequest) Filter() string { return cmp.Or(r.Last, r.Next) }

// Empty reports whether the request names no message.
func (r *GetRequest) Empty() bool { return r.Seq == 0 && r.Time.IsZero() && r.Filter() == "" }

// Ambiguous reports whether the request names its message in two ways.
func (r *GetRequest) Ambiguous() bool {
	hasSeq := r.Seq > 0
	hasTime := !r.Time.IsZero()
	lastAndOther := r.Last != "" && (r.Next != "" || hasSeq || hasTime)
	return lastAndOther || (hasSeq && hasTime)
}

// DirectRequest is a GetRequest that may also name several messages.
type DirectRequest struct {
	GetRequest
	Batch    int       `json:"batch"`      // the most messages of the answer
	MaxBytes int       `json:"max_bytes"`  // the answer ends with the message that reaches this size
	LastOf   []string  `json:"multi_last"` // the last message of each subject that these filters match, if it is not before Seq
	UpTo     uint64    `json:"up_to_seq"`  // for LastOf, the stream ends with this sequence
	UpToTime time.Time `json:"up_to_time"` // or before this time
}

// ParseDirect reads a direct get. subject is what the subject of the request has after the stream. If the request is
// not valid, status is the answer.
func ParseDirect(data []byte, subject string) (r *DirectRequest, status string) {
	r = new(DirectRequest)
	if err := Decode(data, r); err != nil {
		return r, "408 Malformed Request: " + err.Error()
	}
	twice := subject != "" && !r.empty()
	if subject != "" {
		r.Last = subject
	}
	switch {
	case r.empty():
		return r, "408 Empty Request"
	case twice || r.ambiguous():
		return r, "408 Bad Request"
	}
	return r, ""
}

// Several reports whether the answer is a list of messages, which a status ends.
func (r *DirectRequest) Several() bool { return r.Batch > 0 || len(r.LastOf) > 0 }

func (r *DirectRequest) empty() bool { return r.Empty() && len(r.LastOf) == 0 }

func (r *DirectRequest) ambiguous() bool {
	twoFilters := len(r.LastOf) > 0 && r.Filter() != ""
	twoEnds := r.UpTo > 0 && !r.UpToTime.IsZero()
	batchOfLast := r.Last != "" && r.Batch > 0
	return r.Ambiguous() || twoFilters || twoEnds || batchOfLast
}

// InfoRequest asks for the state of a stream.
type InfoRequest struct {
	Filter  string `json:"subjects_filter"`
	Offset  int    `json:"offset"`
	Deleted bool   `json:"deleted_details"`
}

// PurgeRequest names messages: all, those below a sequence, or all but the newest; with a filter only
// those whose subject matches.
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

// Decode reads the JSON of a request into a struct. An empty request is an empty object. It refuses a field that is
// set, and that the struct lacks.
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
		if !known[name] && !isUnset(given[name]) {
			return Refuse(400, 10003, "Tidewire does not have the field %s of this request: leave it out", name)
		}
	}
	return nil
}

// namesOf returns the names of the fields of a struct in JSON.
func namesOf(t reflect.Type) map[string]bool {
	names := make(map[string]bool)
	for _, f := range reflect.VisibleFields(t) {
		if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name != "" {
			names[name] = true
		}
	}
	return names
}

// ListRequest asks for a part of a list.
type ListRequest struct {
	Offset  int    `json:"offset"`
	Subject string `json:"subject"`
}
