package jsapi

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"
)

// PullRequest is the JSON of CONSUMER.MSG.NEXT. A client may also send just the number of records.
type PullRequest struct {
	Batch     int           `json:"batch"`
	Expires   time.Duration `json:"expires"`
	MaxBytes  int           `json:"max_bytes"`
	NoWait    bool          `json:"no_wait"`
	Heartbeat time.Duration `json:"idle_heartbeat"`
}

// ParsePull reads a request for records.
func ParsePull(b []byte) (r PullRequest, err error) {
	b = bytes.TrimSpace(b)
	switch {
	case len(b) == 0:
	case b[0] == '{':
		strict := json.NewDecoder(bytes.NewReader(b))
		strict.DisallowUnknownFields()
		if strict.Decode(&r) != nil || strict.InputOffset() < int64(len(b)) {
			err = decodeWithExtraFields(b, &r)
		}
	default:
		r.Batch, err = strconv.Atoi(string(b))
	}
	if r.Batch == 0 {
		r.Batch = 1
	}
	switch {
	case err != nil:
	case r.Batch < 0 || r.MaxBytes < 0 || r.Expires < 0 || r.Heartbeat < 0:
		err = Refuse(400, 10003, "a number is below 0")
	case r.Heartbeat > r.Expires/2:
		err = Refuse(400, 10003, "heartbeat value too large")
	}
	return r, err
}

var pullFields = fieldsOf(PullRequest{})

// decodeWithExtraFields decodes a request that may have other fields, which must not be set.
func decodeWithExtraFields(b []byte, r *PullRequest) error {
	var given map[string]json.RawMessage
	if err := json.Unmarshal(b, &given); err != nil {
		return err
	}
	for _, field := range slices.Sorted(maps.Keys(given)) {
		switch {
		case pullFields[field] || isUnset(given[field]):
		case slices.Contains([]string{"group", "id", "priority", "min_pending", "min_ack_pending"}, field):
			return Refuse(400, 10003, "Tidewire has no priority groups")
		default:
			return Refuse(400, 10003, "Tidewire does not know the field %.64q of requests", field)
		}
	}
	return json.Unmarshal(b, r)
}

// Refuses returns the status for a request that the consumer does not take; empty if it does.
func (c *ConsumerConfig) Refuses(r *PullRequest) string {
	switch {
	case c.DeliverTo != "":
		return "409 Consumer is push based"
	case c.MaxBatch > 0 && r.Batch > c.MaxBatch:
		return fmt.Sprintf("409 Exceeded MaxRequestBatch of %d", c.MaxBatch)
	case c.MaxExpires > 0 && r.Expires > c.MaxExpires:
		return fmt.Sprintf("409 Exceeded MaxRequestExpires of %v", c.MaxExpires)
	case c.MaxBytes > 0 && r.MaxBytes > c.MaxBytes:
		return fmt.Sprintf("409 Exceeded MaxRequestMaxBytes of %d", c.MaxBytes)
	}
	return ""
}
