package jsapi

import (
	"cmp"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/broker/nats/internal/protocol"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// ConsumerConfig has the settings of a consumer that mean something here.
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
}

// consumersLack says why a setting of consumers is refused.
var consumersLack = map[string]string{
	"priority_groups":  "Tidewire has no priority groups: make a consumer for each group",
	"priority_policy":  "Tidewire has no priority groups: leave out priority_policy",
	"priority_timeout": "Tidewire has no priority groups: leave out priority_timeout",
	"pause_until":      "Tidewire cannot pause a consumer: stop the programs that use it",
	"rate_limit_bps":   "Tidewire does not limit the rate of a consumer: limit max_ack_pending",
	"sample_freq":      "Tidewire takes no samples of acks: `tidewire consumer show` tells how far a consumer is",
	"direct":           "Tidewire does not know the setting direct of consumers: leave it out",
}

const (
	defaultAckWait       = 30 * time.Second
	defaultMaxAckPending = 1000
	defaultMaxWaiting    = 512
	defaultInactive      = 5 * time.Second
	shortestHeartbeat    = 100 * time.Millisecond
	longestName          = 255
	longestDeliverTo     = 1024
)

// consumerFields are the names of all fields in JSON.
var consumerFields = func() map[string]bool {
	now := time.Now()
	return fieldsOf(ConsumerConfig{Durable: "a", Name: "a", Description: "a", StartSeq: 1, StartTime: &now, AckWait: 1, MaxDeliver: 1, Backoff: []time.Duration{1},
		Filter: "a", Filters: []string{"a"}, MaxWaiting: 1, MaxAckPending: 1, FlowControl: true, HeadersOnly: true, MaxBatch: 1, MaxExpires: 1, MaxBytes: 1,
		DeliverTo: "a", DeliverGroup: "a", Heartbeat: 1, Inactive: 1, Memory: true, Metadata: map[string]string{"a": "a"}})
}()

// ParseConsumerConfig reads what a client asks for, and fills in what it left out.
func ParseConsumerConfig(data json.RawMessage, name string, stream *StreamConfig) (*ConsumerConfig, error) {
	var given map[string]json.RawMessage
	if err := json.Unmarshal(data, &given); err != nil {
		return nil, Refuse(400, 10025, "invalid JSON: %v", err)
	}
	for _, field := range slices.Sorted(maps.Keys(given)) {
		why, lacks := consumersLack[field]
		switch {
		case field == "max_ack_pending" || field == "metadata": // -1 is no limit, and not the default
		case unset(given[field]) || field == "priority_policy" && string(given[field]) == `"none"`:
			delete(given, field)
		case lacks:
			return nil, Refuse(400, 10012, "%s", why)
		case !consumerFields[field]:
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
	switch {
	case c.Durable != "" && c.Name != "" && c.Durable != c.Name:
		return nil, Refuse(400, 10132, "Consumer Durable and Name have to be equal if both are provided")
	case name != "" && c.Durable+c.Name != "" && c.Durable != name && c.Name != name:
		return nil, Refuse(400, 10017, "consumer name in subject does not match durable name in request")
	}
	if c.Name == "" {
		c.Name = c.Durable
	}
	if c.Name == "" {
		c.Name = name
	}
	limits := stream.Limits
	c.MaxAckPending, c.Inactive = cmp.Or(c.MaxAckPending, limits.MaxAckPending), cmp.Or(c.Inactive, limits.Inactive)
	switch err := c.complete(); {
	case err != nil:
		return nil, err
	case c.DeliverTo == "" && c.Ack == "none" && stream.Retention == "workqueue":
		return nil, Refuse(400, 10084, "consumer in pull mode requires explicit ack policy on workqueue stream")
	case limits.MaxAckPending > 0 && c.MaxAckPending > limits.MaxAckPending:
		return nil, Refuse(400, 10121, "consumer max ack pending exceeds system limit of %d", limits.MaxAckPending)
	case limits.Inactive > 0 && c.Inactive > limits.Inactive:
		return nil, Refuse(400, 10153, "consumer inactive threshold exceeds system limit of %v", limits.Inactive)
	}
	return c, nil
}

// Kept reports whether the cluster remembers the consumer.
func (c *ConsumerConfig) Kept(stream *StreamConfig) bool {
	return c.Durable != "" || stream.Retention != "limits"
}

// FitsWorkQueue returns an error if a work queue with these other consumers cannot have this one.
func (c *ConsumerConfig) FitsWorkQueue(others []*ConsumerConfig, isNew bool) error {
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
			if len(other.AllFilters()) == 0 || slices.ContainsFunc(other.AllFilters(), func(o string) bool { return wire.Overlap(f, o) }) {
				return Refuse(400, 10100, "filtered consumer not unique on workqueue stream")
			}
		}
	}
	return nil
}

// complete fills in defaults, and refuses values that Tidewire does not have.
func (c *ConsumerConfig) complete() error {
	def := func(p *int, v int) {
		if *p == 0 {
			*p = v
		}
	}
	for _, s := range []struct {
		value *string
		known []string // the first is the default
	}{
		{&c.Deliver, []string{"all", "last", "new", "by_start_sequence", "by_start_time", "last_per_subject"}},
		{&c.Ack, []string{"none", "all", "explicit"}},
		{&c.Replay, []string{"instant"}},
	} {
		if *s.value == "" {
			*s.value = s.known[0]
		}
		if *s.value == "original" {
			return Refuse(400, 10012, "Tidewire delivers as fast as the client reads: leave out replay_policy")
		}
		if !slices.Contains(s.known, *s.value) {
			return Refuse(400, 10012, "Tidewire does not know %q", *s.value)
		}
	}
	if c.Ack != "none" {
		if len(c.Backoff) > 0 {
			c.AckWait = c.Backoff[0]
		}
		if c.AckWait == 0 {
			c.AckWait = defaultAckWait
		}
		def(&c.MaxAckPending, defaultMaxAckPending)
	}
	def(&c.MaxDeliver, -1)
	if c.DeliverTo == "" {
		def(&c.MaxWaiting, defaultMaxWaiting)
	}
	if c.Durable == "" && c.Inactive == 0 {
		c.Inactive = defaultInactive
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
		return Refuse(400, 10094, "consumer delivery policy is deliver by start sequence, but optional start sequence is not set")
	case c.Deliver == "by_start_time" && c.StartTime == nil:
		return Refuse(400, 10094, "consumer delivery policy is deliver by start time, but optional start time is not set")
	case c.Deliver == "last_per_subject" && len(c.AllFilters()) == 0:
		return Refuse(400, 10094, "consumer delivery policy is deliver last per subject, but optional filter subject is not set")
	case c.Deliver != "by_start_sequence" && c.StartSeq > 0, c.Deliver != "by_start_time" && c.StartTime != nil:
		return Refuse(400, 10094, "consumer delivery policy is deliver %s, but another start is set", c.Deliver)
	case c.DeliverTo != "" && c.Ack == "none" && c.MaxAckPending > 0:
		return Refuse(400, 10082, "consumer requires ack policy for max ack pending")
	case c.MaxDeliver > 0 && len(c.Backoff) > c.MaxDeliver:
		return Refuse(400, 10116, "max deliver is required to be > length of backoff values")
	case len(c.Name) > longestName:
		return Refuse(400, 10102, "consumer name is too long, maximum allowed is %d", longestName)
	case c.MaxWaiting < 0:
		return Refuse(400, 10087, "consumer max waiting needs to be positive")
	case c.Inactive < 0 || c.Heartbeat < 0 || slices.ContainsFunc(c.Backoff, func(d time.Duration) bool { return d < 0 }):
		return Refuse(400, 10012, "inactive_threshold, idle_heartbeat and backoff cannot be below 0")
	case c.AckWait < 0:
		return Refuse(400, 10183, "consumer ack wait needs to be positive")
	case c.Heartbeat > 0 && c.Heartbeat < shortestHeartbeat:
		return Refuse(400, 10083, "consumer idle heartbeat needs to be >= 100ms")
	case c.DeliverTo == "" && c.Heartbeat > 0:
		return Refuse(400, 10088, "consumer idle heartbeat requires a push based consumer")
	case c.DeliverTo == "" && c.FlowControl:
		return Refuse(400, 10089, "consumer flow control requires a push based consumer")
	case c.DeliverTo != "" && !protocol.Literal(c.DeliverTo):
		return Refuse(400, 10079, "consumer deliver subject has wildcards")
	case len(c.DeliverTo) > longestDeliverTo || strings.ContainsAny(c.DeliverTo, " \t\r\n"):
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
		for _, other := range c.Filters[:min(i, len(c.Filters))] {
			if wire.Overlap(f, other) {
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

// ConsumerNote begins the names of the notes with the settings of durable consumers.
const ConsumerNote = "nats.consumer."

// Kept is a durable consumer as a note has it.
type Kept struct {
	Config  *ConsumerConfig `json:"config"`
	Created time.Time       `json:"created"`
}

// KeptConsumers returns the names of the durable consumers of a stream, in order.
func KeptConsumers(st *cluster.Stream) (names []string) {
	for name := range st.Notes {
		if name, ok := strings.CutPrefix(name, ConsumerNote); ok {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

func KeptConsumer(st *cluster.Stream, name string) *Kept {
	k := new(Kept)
	if note := st.Notes[ConsumerNote+name]; note == "" || json.Unmarshal([]byte(note), k) != nil || k.Config == nil {
		return nil
	}
	return k
}

func (c *ConsumerConfig) startText() string {
	if c.StartTime == nil {
		return ""
	}
	return c.StartTime.UTC().Format(time.RFC3339Nano)
}

// Changes returns an error if a consumer that exists cannot get these settings.
func (c *ConsumerConfig) Changes(next *ConsumerConfig) error {
	fixed := func(what, has, wants string) error {
		if has == wants {
			return nil
		}
		return Refuse(400, 10012, "%s can not be updated: remove the consumer, and make another one", what)
	}
	for _, err := range []error{
		fixed("deliver policy", c.Deliver, next.Deliver), fixed("ack policy", c.Ack, next.Ack), fixed("durable name", c.Durable, next.Durable),
		fixed("start sequence", fmt.Sprint(c.StartSeq), fmt.Sprint(next.StartSeq)), fixed("start time", c.startText(), next.startText()),
	} {
		if err != nil {
			return err
		}
	}
	if (c.DeliverTo == "") != (next.DeliverTo == "") {
		return Refuse(400, 10012, "can not update a push consumer to a pull consumer, or the other way: make another one")
	}
	return nil
}

// Wait is how long a client may take for a record that it has got for so many times.
func (c *ConsumerConfig) Wait(deliveries int) time.Duration {
	if len(c.Backoff) > 0 {
		return c.Backoff[min(deliveries, len(c.Backoff))-1]
	}
	return c.AckWait
}

// KeptName is the name of a NATS consumer among those of the cluster, where `tidewire consumer ls` shows it.
func KeptName(stream, name string) string {
	name = stream + "." + name
	if wire.ValidConsumerName(name) == nil {
		return name
	}
	id := wire.IDOf(name)
	return stream[:min(len(stream), 64)] + "." + hex.EncodeToString(id[:])
}

func SameJSON(a, b any) bool {
	one, _ := json.Marshal(a)
	other, _ := json.Marshal(b)
	return string(one) == string(other)
}

// Native returns the settings that the cluster has of consumers, too.
func (c *ConsumerConfig) Native() wire.ConsumerConfig {
	filters := c.AllFilters()
	if len(filters) == 0 {
		filters = []string{">"}
	}
	return wire.ConsumerConfig{Kind: wire.KindQueue, Filters: filters, AckWait: c.AckWait, MaxDeliveries: uint32(max(c.MaxDeliver, 0))}
}
