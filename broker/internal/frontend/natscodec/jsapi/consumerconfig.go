package jsapi

import (
	"cmp"
	"encoding/json"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// ConsumerConfig has the settings of a JetStream consumer that Tidewire supports.
type ConsumerConfig struct {
	Durable       string            `json:"durable_name,omitempty"`
	Name          string            `json:"name,omitempty"`
	Description   string            `json:"description,omitempty"`
	Deliver       string            `json:"deliver_policy"`
	StartSeq      uint64            `json:"opt_start_seq,omitempty"`
	StartTime     *time.Time        `json:"opt_start_time,omitempty"`
	Ack           string            `json:"ack_policy"`
	AckWait       time.Duration     `json:"ack_wait,omitempty"`
	MaxDeliver    int               `json:"max_deliver,omitempty"`
	Backoff       []time.Duration   `json:"backoff,omitempty"`
	Filter        string            `json:"filter_subject,omitempty"`
	Filters       []string          `json:"filter_subjects,omitempty"`
	Replay        string            `json:"replay_policy"`
	MaxWaiting    int               `json:"max_waiting,omitempty"`
	MaxAckPending int               `json:"max_ack_pending,omitempty"`
	FlowControl   bool              `json:"flow_control,omitempty"`
	HeadersOnly   bool              `json:"headers_only,omitempty"`
	MaxBatch      int               `json:"max_batch,omitempty"`
	MaxExpires    time.Duration     `json:"max_expires,omitempty"`
	MaxBytes      int               `json:"max_bytes,omitempty"`
	DeliverTo     string            `json:"deliver_subject,omitempty"`
	DeliverGroup  string            `json:"deliver_group,omitempty"`
	Heartbeat     time.Duration     `json:"idle_heartbeat,omitempty"`
	Inactive      time.Duration     `json:"inactive_threshold,omitempty"`
	Replicas      int               `json:"num_replicas"`
	Memory        bool              `json:"mem_storage,omitempty"`
	Metadata      map[string]string `json:"metadata,omitempty"`
	PauseUntil    *time.Time        `json:"pause_until,omitempty"`
	Rate          uint64            `json:"rate_limit_bps,omitempty"`
	Sample        string            `json:"sample_freq,omitempty"`
}

// unsupportedConsumerSettings says why a setting of consumers is refused.
var unsupportedConsumerSettings = map[string]string{
	"priority_groups":  "Tidewire has no priority groups: make a consumer for each group",
	"priority_policy":  "Tidewire has no priority groups: leave out priority_policy",
	"priority_timeout": "Tidewire has no priority groups: leave out priority_timeout",
	"direct":           "Tidewire does not know the setting direct of consumers: leave it out",
}

const (
	defaultAckWait       = 30 * time.Second
	defaultMaxAckPending = 1000
	defaultMaxWaiting    = 512
	defaultInactive      = 5 * time.Second
	minHeartbeat         = 100 * time.Millisecond
	maxNameBytes         = 255
	maxDeliverToBytes    = 1024
	maxDescriptionBytes  = 4 << 10
	maxConsumerMetadata  = 128 << 10
)

// consumerFields has the JSON names of all fields of ConsumerConfig. The values only keep omitempty from dropping them.
var consumerFields = func() map[string]bool {
	now := time.Now()
	return fieldsOf(ConsumerConfig{
		Durable: "a", Name: "a", Description: "a", StartSeq: 1, StartTime: &now,
		AckWait: 1, MaxDeliver: 1, Backoff: []time.Duration{1}, Filter: "a", Filters: []string{"a"},
		MaxWaiting: 1, MaxAckPending: 1, FlowControl: true, HeadersOnly: true, MaxBatch: 1, MaxExpires: 1, MaxBytes: 1,
		DeliverTo: "a", DeliverGroup: "a", Heartbeat: 1, Inactive: 1, Memory: true, PauseUntil: &now,
		Rate: 1, Sample: "1", Metadata: map[string]string{"a": "a"},
	})
}()

// decodeConsumerConfig parses the settings that a client has sent. It refuses unsupported ones, unless they are unset.
func decodeConsumerConfig(data json.RawMessage) (*ConsumerConfig, error) {
	var given map[string]json.RawMessage
	if err := json.Unmarshal(data, &given); err != nil {
		return nil, Refuse(400, 10025, "invalid JSON: %v", err)
	}
	for _, field := range slices.Sorted(maps.Keys(given)) {
		why, unsupported := unsupportedConsumerSettings[field]
		switch {
		case consumerFields[field]:
		case isUnset(given[field]), field == "priority_policy" && string(given[field]) == `"none"`:
			delete(given, field)
		case unsupported:
			return nil, Refuse(400, 10012, "%s", why)
		default:
			return nil, Refuse(400, 10012, "Tidewire does not know the setting %s of consumers: leave it out", field)
		}
	}
	c := new(ConsumerConfig)
	clean, err := json.Marshal(given)
	if err == nil {
		err = json.Unmarshal(clean, c)
	}
	if err != nil {
		return nil, Refuse(400, 10025, "invalid JSON: %v", err)
	}
	until := c.Pause(time.Time{}).Until
	return c.PausedUntil(until), nil // converts pause_until to UTC, and drops the zero time
}

// checkForStream returns an error if the stream cannot have the consumer.
func (c *ConsumerConfig) checkForStream(stream *StreamConfig) error {
	switch limits := stream.Limits; {
	case c.Replicas > stream.Replicas:
		return Refuse(400, 10126, "consumer config replica count exceeds parent stream")
	case c.Replicas != 0 && c.Replicas != stream.Replicas && stream.Retention != "limits":
		return Refuse(400, 10134, "consumer config replicas must match interest retention stream's replicas")
	case c.DeliverTo == "" && c.Ack == "none" && stream.Retention == "workqueue":
		return Refuse(400, 10084, "consumer in pull mode requires explicit ack policy on workqueue stream")
	case limits.MaxAckPending > 0 && c.MaxAckPending > limits.MaxAckPending:
		return Refuse(400, 10121, "consumer max ack pending exceeds system limit of %d", limits.MaxAckPending)
	case limits.Inactive > 0 && c.Inactive > limits.Inactive:
		return Refuse(400, 10153, "consumer inactive threshold exceeds system limit of %v", limits.Inactive)
	}
	return nil
}

// CheckWorkQueue returns an error if a work queue with these other consumers cannot have this one.
func (c *ConsumerConfig) CheckWorkQueue(others []*ConsumerConfig, isNew bool) error {
	switch {
	case isNew && c.Ack != "explicit":
		return Refuse(400, 10098, "workqueue stream requires explicit ack")
	case isNew && c.Deliver != "all":
		return Refuse(400, 10101, "consumer must be deliver all on workqueue stream")
	case len(others) > 0 && len(c.AllFilters()) == 0:
		return Refuse(400, 10099, "multiple non-filtered consumers not allowed on workqueue stream")
	}
	for _, other := range others {
		for _, f := range c.AllFilters() {
			overlaps := func(o string) bool { return wire.Overlap(f, o) }
			if len(other.AllFilters()) == 0 || slices.ContainsFunc(other.AllFilters(), overlaps) {
				return Refuse(400, 10100, "filtered consumer not unique on workqueue stream")
			}
		}
	}
	return nil
}

// fillDefaults sets the defaults. As with nats-server, a number below its range stands for the default. With pedantic, it
// returns an error instead of changing what the client has set, or of applying the stream's limits.
func (c *ConsumerConfig) fillDefaults(limits ConsumerLimits, pedantic bool) error {
	given := *c
	c.MaxDeliver = max(c.MaxDeliver, -1)
	c.MaxAckPending = cmp.Or(max(c.MaxAckPending, -1), limits.MaxAckPending)
	c.MaxWaiting = max(c.MaxWaiting, 0)
	c.MaxBatch = max(c.MaxBatch, 0)
	c.MaxExpires = max(c.MaxExpires, 0)
	c.MaxBytes = max(c.MaxBytes, 0)
	c.Heartbeat = max(c.Heartbeat, 0)
	c.Inactive = cmp.Or(max(c.Inactive, 0), limits.Inactive)
	if len(c.Backoff) > 0 {
		c.AckWait = c.Backoff[0]
	}
	if pedantic && !SameJSON(&given, c) {
		return Refuse(400, 10157,
			"pedantic mode: a number is below its range, ack_wait is not the first backoff, or a limit of the stream is not set")
	}
	c.Deliver = cmp.Or(c.Deliver, "all")
	c.Ack = cmp.Or(c.Ack, "none")
	c.Replay = cmp.Or(c.Replay, "instant")
	c.MaxDeliver = cmp.Or(c.MaxDeliver, -1)
	if c.Ack != "none" {
		c.AckWait = cmp.Or(c.AckWait, defaultAckWait)
		c.MaxAckPending = cmp.Or(c.MaxAckPending, defaultMaxAckPending)
	}
	if c.DeliverTo == "" {
		c.MaxWaiting = cmp.Or(c.MaxWaiting, defaultMaxWaiting)
	}
	if c.Durable == "" {
		c.Inactive = cmp.Or(c.Inactive, defaultInactive)
	}
	return nil
}

// check refuses settings that contradict each other, and values that Tidewire does not have.
func (c *ConsumerConfig) check() error {
	for _, s := range []struct {
		value string
		known []string
	}{
		{c.Deliver, []string{"all", "last", "new", "by_start_sequence", "by_start_time", "last_per_subject"}},
		{c.Ack, []string{"none", "all", "explicit"}},
		{c.Replay, []string{"instant", "original"}},
	} {
		if !slices.Contains(s.known, s.value) {
			return Refuse(400, 10012, "Tidewire does not know %q", s.value)
		}
	}
	metadata := 0
	for key, value := range c.Metadata {
		metadata += len(key) + len(value)
	}
	if strings.ContainsAny(c.Name, ".*> \t\r\n") {
		return Refuse(400, 10103, "durable name can not contain '.', '*', '>'")
	}
	if strings.ContainsAny(c.Name, `/\`) {
		return Refuse(400, 10127, "Consumer name can not contain path separators")
	}
	switch {
	case c.Filter != "" && len(c.Filters) > 0:
		return Refuse(400, 10136, "consumer cannot have both FilterSubject and FilterSubjects specified")
	case c.Deliver == "by_start_sequence" && c.StartSeq == 0:
		return Refuse(400, 10094,
			"consumer delivery policy is deliver by start sequence, but optional start sequence is not set")
	case c.Deliver == "by_start_time" && c.StartTime == nil:
		return Refuse(400, 10094, "consumer delivery policy is deliver by start time, but optional start time is not set")
	case c.Deliver == "last_per_subject" && len(c.AllFilters()) == 0:
		return Refuse(400, 10094,
			"consumer delivery policy is deliver last per subject, but optional filter subject is not set")
	case c.Deliver != "by_start_sequence" && c.StartSeq > 0, c.Deliver != "by_start_time" && c.StartTime != nil:
		return Refuse(400, 10094, "consumer delivery policy is deliver %s, but another start is set", c.Deliver)
	case c.DeliverTo != "" && c.Ack == "none" && c.MaxAckPending > 0:
		return Refuse(400, 10082, "consumer requires ack policy for max ack pending")
	case c.MaxDeliver > 0 && len(c.Backoff) > c.MaxDeliver:
		return Refuse(400, 10116, "max deliver is required to be > length of backoff values")
	case len(c.Name) > maxNameBytes:
		return Refuse(400, 10102, "consumer name is too long, maximum allowed is %d", maxNameBytes)
	case len(c.Description) > maxDescriptionBytes:
		return Refuse(400, 10107, "consumer description is too long, maximum allowed is %d", maxDescriptionBytes)
	case metadata > maxConsumerMetadata:
		return Refuse(400, 10135, "consumer metadata exceeds maximum size of %dKB", maxConsumerMetadata>>10)
	case c.Replicas < 0:
		return Refuse(400, 10133, "replicas count cannot be negative")
	case c.samplePercent() < 0:
		return Refuse(400, 10095, "failed to parse consumer sampling configuration: %q is no percentage", c.Sample)
	case c.DeliverTo == "" && c.Rate > 0:
		return Refuse(400, 10086, "consumer in pull mode can not have rate limit set")
	case c.DeliverTo == "" && c.MaxExpires > 0 && c.MaxExpires < time.Millisecond:
		return Refuse(400, 10115, "consumer max request expires needs to be >= 1ms")
	case slices.ContainsFunc(c.Backoff, func(d time.Duration) bool { return d < 0 }):
		return Refuse(400, 10184, "consumer backoff needs to be positive")
	case c.AckWait < 0:
		return Refuse(400, 10183, "consumer ack wait needs to be positive")
	case c.Heartbeat > 0 && c.Heartbeat < minHeartbeat:
		return Refuse(400, 10083, "consumer idle heartbeat needs to be >= 100ms")
	case c.DeliverTo == "" && c.Heartbeat > 0:
		return Refuse(400, 10088, "consumer idle heartbeat requires a push based consumer")
	case c.DeliverTo == "" && c.FlowControl:
		return Refuse(400, 10089, "consumer flow control requires a push based consumer")
	case c.FlowControl && c.Heartbeat == 0:
		return Refuse(400, 10108, "consumer with flow control also needs heartbeats")
	case c.DeliverTo != "" && !protocol.Literal(c.DeliverTo):
		return Refuse(400, 10079, "consumer deliver subject has wildcards")
	case len(c.DeliverTo) > maxDeliverToBytes || strings.ContainsAny(c.DeliverTo, " \t\r\n"):
		return Refuse(400, 10112, "invalid push consumer deliver subject")
	case c.DeliverTo != "" && c.MaxWaiting > 0:
		return Refuse(400, 10080, "consumer in push mode can not set max waiting")
	}
	for i, f := range c.AllFilters() {
		if f == "" {
			return Refuse(400, 10139, "consumer filter in FilterSubjects cannot be empty")
		}
		if err := wire.ValidFilter(f); err != nil {
			return err
		}
		for _, other := range c.Filters[:min(i, len(c.Filters))] { // the filters before f
			if wire.Covers(f, other) || wire.Covers(other, f) {
				return Refuse(400, 10138, "consumer subject filters cannot overlap")
			}
		}
	}
	return nil
}

// AllFilters returns the filters; none if the consumer gets all.
func (c *ConsumerConfig) AllFilters() []string {
	if c.Filter != "" {
		return []string{c.Filter}
	}
	return c.Filters
}

// Scope returns what a consumer of the stream reads and writes with these settings.
func (c *ConsumerConfig) Scope(st *catalog.Stream) *scope.Consumer {
	return &scope.Consumer{Reads: SubjectsToAuthorize(st, c.AllFilters()...), DeliverTo: c.DeliverTo}
}

// samplePercent returns how many acks in a hundred are sampled; below 0 if Sample is not valid.
func (c *ConsumerConfig) samplePercent() int {
	if c.Sample == "" {
		return 0
	}
	n, err := strconv.Atoi(strings.TrimSuffix(c.Sample, "%"))
	if err != nil {
		return -1
	}
	return n
}

// Samples decides at random, by sample_freq, whether the node publishes a metric event for an ack.
func (c *ConsumerConfig) Samples() bool { return c.Sample != "" && rand.IntN(100) < c.samplePercent() }

// StoredConsumer is the stored form of a consumer's settings: the JSON in the consumer's note.
type StoredConsumer struct {
	Config  *ConsumerConfig `json:"config"`
	Created time.Time       `json:"created"`
	Maker   *auth.Identity  `json:"maker,omitempty"` // the creator of a push consumer; old data lack it
}

// WithSettings returns a copy of k with the settings c, which the client id has sent. That client becomes the creator of
// a push consumer, which uses its permissions from then on.
func (k StoredConsumer) WithSettings(id auth.Identity, c *ConsumerConfig) *StoredConsumer {
	id.Expires = time.Time{} // the consumer outlasts the client's current certificate
	sameCreator := k.Maker != nil &&
		k.Maker.Principal() == id.Principal() &&
		k.Maker.Method == id.Method &&
		k.Maker.Token == id.Token &&
		k.Maker.Key == id.Key
	k.Config = c
	if c.DeliverTo != "" && !sameCreator {
		k.Maker = &id
	}
	return &k
}

// ConsumersInCatalog returns the names of the consumers whose settings are notes of a stream, in order. The partition has
// the settings of all others.
func ConsumersInCatalog(st *catalog.Stream) (names []string) {
	for name := range streamnotes.NATSConsumers.All(st.Notes) {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

// checkUpdate returns an error if a consumer that exists cannot get these settings.
func (c *ConsumerConfig) checkUpdate(next *ConsumerConfig) error {
	sameStartTime := c.StartTime == next.StartTime ||
		(c.StartTime != nil && next.StartTime != nil && c.StartTime.Equal(*next.StartTime))
	for _, f := range []struct {
		name string
		same bool
	}{
		{"deliver policy", c.Deliver == next.Deliver},
		{"storage type", c.Memory == next.Memory},
		{"start sequence", c.StartSeq == next.StartSeq},
		{"start time", sameStartTime},
		{"ack policy", c.Ack == next.Ack},
		{"replay policy", c.Replay == next.Replay},
		{"heart beats", c.Heartbeat == next.Heartbeat},
		{"flow control", c.FlowControl == next.FlowControl},
	} {
		if !f.same {
			return Refuse(500, 10012, "%s can not be updated", f.name)
		}
	}
	switch {
	case c.DeliverTo == "" && next.DeliverTo != "":
		return Refuse(500, 10012, "can not update pull consumer to push based")
	case c.DeliverTo != "" && next.DeliverTo == "":
		return Refuse(500, 10012, "can not update push consumer to pull based")
	case c.MaxWaiting != next.MaxWaiting:
		return Refuse(500, 10012, "max waiting can not be updated")
	}
	return nil
}

// AckWaitFor returns the ack wait of a record that has been delivered the given number of times.
func (c *ConsumerConfig) AckWaitFor(deliveries int) time.Duration {
	if len(c.Backoff) > 0 {
		return c.Backoff[min(deliveries, len(c.Backoff))-1]
	}
	return c.AckWait
}

// SameJSON reports whether two values encode to the same JSON.
func SameJSON(a, b any) bool {
	one, _ := json.Marshal(a)
	other, _ := json.Marshal(b)
	return string(one) == string(other)
}

// QueueConfig returns the settings of the Tidewire queue that stores this consumer.
func (c *ConsumerConfig) QueueConfig() wire.ConsumerConfig {
	filters := c.AllFilters()
	if len(filters) == 0 {
		filters = []string{">"}
	}
	native := wire.ConsumerConfig{
		Kind:          wire.KindQueue,
		Filters:       filters,
		AckWait:       c.AckWait,
		MaxDeliveries: uint32(max(c.MaxDeliver, 0)),
	}
	if c.Inactive.Milliseconds() <= math.MaxUint32 {
		native.Expire = c.Inactive
	}
	return native
}
