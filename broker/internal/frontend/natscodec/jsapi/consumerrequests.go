package jsapi

import (
	"crypto/rand"
	"encoding/json"
	"strings"
	"time"
)

// ConsumerRequest asks to make or change a consumer.
type ConsumerRequest struct {
	Stream   string          `json:"stream_name"`
	Config   json.RawMessage `json:"config"`
	Action   string          `json:"action"`
	Pedantic bool            `json:"pedantic"`
	// Position is the offset at which a new consumer begins, whatever its deliver_policy says. `tidewire mirror` sends
	// it, and only a mirror takes it.
	Position *uint64 `json:"tidewire_position"`
}

// Parse returns the settings. subject is what the subject of the request has after the stream: nothing, a name, or a
// name and a filter. durable is set for CONSUMER.DURABLE.CREATE.
func (r *ConsumerRequest) Parse(subject string, durable bool, stream *StreamConfig) (*ConsumerConfig, error) {
	name, filter, filtered := strings.Cut(subject, ".")
	switch {
	case r.Stream != "" && r.Stream != stream.Name:
		return nil, Refuse(400, 10056, "stream name in subject does not match request")
	case len(r.Config) == 0 || string(r.Config) == "null":
		return nil, Refuse(400, 10078, "consumer config required")
	case r.Action != "" && r.Action != "create" && r.Action != "update":
		return nil, Refuse(400, 10025, "invalid JSON: unknown consumer action: %s", r.Action)
	}
	c, err := decodeConsumerConfig(r.Config)
	switch {
	case err != nil:
		return nil, err
	case durable && filtered:
		return nil, Refuse(400, 10016, "consumer expected to be durable but no durable name set in subject")
	case durable && c.Durable == "":
		return nil, Refuse(400, 10018, "consumer expected to be durable but a durable name was not set")
	case name == "" && c.Durable != "":
		return nil, Refuse(400, 10020, "consumer expected to be ephemeral but a durable name was set in request")
	case c.Durable != "" && c.Durable != name:
		return nil, Refuse(400, 10017, "consumer name in subject does not match durable name in request")
	case filtered && len(c.Filters) > 0:
		return nil, Refuse(400, 10137, "consumer with multiple subject filters cannot use subject based API")
	case filtered && c.Filter != filter:
		return nil, Refuse(400, 10131, "Consumer create request did not match filtered subject from create subject")
	}
	switch {
	case name != "":
		c.Name = name
	case c.Name == "":
		const length = 8
		c.Name = rand.Text()[:length]
	}
	if err := c.fillDefaults(stream.Limits, r.Pedantic); err != nil {
		return nil, err
	}
	if err := c.check(); err != nil {
		return nil, err
	}
	return c, c.checkForStream(stream)
}

// CheckAction returns an error if the request's action ("create", "update", or none) does not allow replacing the current
// settings with the next ones. current is nil if the consumer does not exist.
//
// It also copies current.PauseUntil to next, because only CONSUMER.PAUSE changes the pause.
func (r *ConsumerRequest) CheckAction(current, next *ConsumerConfig) error {
	if current == nil {
		if r.Action == "update" {
			return Refuse(400, 10149, "consumer does not exist")
		}
		return nil
	}
	next.PauseUntil = current.PauseUntil
	if r.Action == "create" && !SameJSON(current, next) {
		return Refuse(400, 10148, "consumer already exists")
	}
	return current.checkUpdate(next)
}

// Pause is a request to pause a consumer or to resume it, and the answer.
type Pause struct {
	Paused    bool          `json:"paused"`
	Until     time.Time     `json:"pause_until"`
	Remaining time.Duration `json:"pause_remaining,omitempty"`
}

// Pause returns the consumer's pause state at the given time.
func (c *ConsumerConfig) Pause(now time.Time) (p Pause) {
	if c.PauseUntil != nil {
		p = Pause{Paused: c.PauseUntil.After(now), Until: *c.PauseUntil, Remaining: max(c.PauseUntil.Sub(now), 0)}
	}
	return p
}

// PausedUntil returns a copy of the settings that is paused until the given time, or not paused if the time is zero.
func (c ConsumerConfig) PausedUntil(until time.Time) *ConsumerConfig {
	c.PauseUntil = nil
	if !until.IsZero() {
		c.PauseUntil = new(until.UTC())
	}
	return &c
}

// Reset is the answer to CONSUMER.RESET.
type Reset struct {
	*ConsumerInfo
	Seq uint64 `json:"reset_seq"`
}

// MayReset returns an error if the consumer may not continue at a sequence. 0 stands for its ack floor. startOffset
// is the offset of the first record at or after the consumer's start time.
func (c *ConsumerConfig) MayReset(seq, startOffset uint64) error {
	switch {
	case seq == 0 || c.Deliver == "all":
	case c.Deliver == "by_start_sequence" && seq < c.StartSeq:
		return Refuse(400, 10204, "invalid reset: below start seq")
	case c.Deliver == "by_start_time" && seq <= startOffset: // a record's sequence is its offset plus 1
		return Refuse(400, 10204, "invalid reset: below start time")
	case c.Deliver != "by_start_sequence" && c.Deliver != "by_start_time":
		return Refuse(400, 10204, "invalid reset: not allowed")
	}
	return nil
}
