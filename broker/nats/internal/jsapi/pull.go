package jsapi

import (
	"encoding/json"
	"strconv"
	"time"
)

// PullRequest is what a client asks for. It may also be just the number of records.
type PullRequest struct {
	Batch     int           `json:"batch"`
	Expires   time.Duration `json:"expires"`
	MaxBytes  int           `json:"max_bytes"`
	NoWait    bool          `json:"no_wait"`
	Heartbeat time.Duration `json:"idle_heartbeat"`
	Group     string        `json:"group"`
}

func ParsePull(b []byte) (r PullRequest, err error) {
	switch {
	case len(b) == 0:
	case b[0] == '{':
		err = json.Unmarshal(b, &r)
	default:
		r.Batch, err = strconv.Atoi(string(b))
	}
	if r.Batch == 0 {
		r.Batch = 1
	}
	switch {
	case err != nil:
	case r.Batch < 0 || r.MaxBytes < 0 || r.Expires < 0:
		err = Refuse(400, 10003, "a number is below 0")
	case r.Heartbeat > 0 && r.Heartbeat > r.Expires/2:
		err = Refuse(400, 10003, "heartbeat value too large")
	case r.Group != "":
		err = Refuse(400, 10003, "Tidewire has no priority groups")
	}
	return r, err
}
