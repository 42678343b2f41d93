package jsapi

import (
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/interop/importnames"
	"github.com/tidewire/tidewire/proto/wire"
)

// StreamConfig has the settings of a JetStream stream that Tidewire supports. Clients compare them with what they asked
// for, so the settings that the catalog has no field for are stored as a note on the stream.
type StreamConfig struct {
	Name         string            `json:"name"` // the first field, for importnames.NATSName
	Description  string            `json:"description,omitempty"`
	Subjects     []string          `json:"subjects,omitempty"`
	Retention    string            `json:"retention"`
	MaxConsumers int               `json:"max_consumers"`
	MaxMsgs      int64             `json:"max_msgs"`
	MaxBytes     int64             `json:"max_bytes"`
	MaxAge       time.Duration     `json:"max_age"`
	MaxPer       int64             `json:"max_msgs_per_subject"`
	MaxSize      int64             `json:"max_msg_size"`
	Discard      string            `json:"discard"`
	Storage      string            `json:"storage"`
	Replicas     int               `json:"num_replicas"`
	Duplicates   time.Duration     `json:"duplicate_window"`
	Compression  string            `json:"compression"`
	AllowDirect  bool              `json:"allow_direct"`
	MirrorDirect bool              `json:"mirror_direct"`
	Sealed       bool              `json:"sealed"`
	DenyDelete   bool              `json:"deny_delete"`
	DenyPurge    bool              `json:"deny_purge"`
	AllowRollup  bool              `json:"allow_rollup_hdrs"`
	NoAck        bool              `json:"no_ack,omitempty"`
	AllowAtomic  bool              `json:"allow_atomic,omitempty"`
	AllowTTL     bool              `json:"allow_msg_ttl,omitempty"`
	MarkerTTL    time.Duration     `json:"subject_delete_marker_ttl,omitempty"`
	DiscardPer   bool              `json:"discard_new_per_subject,omitempty"`
	Limits       ConsumerLimits    `json:"consumer_limits"`
	Metadata     map[string]string `json:"metadata,omitempty"`

	anyStorage bool // the note does not say which storage type the stream's creator has asked for
	sizing
}

// ConsumerLimits are the defaults and the highest values for the consumers of a stream. 0: there is none.
type ConsumerLimits struct {
	Inactive      time.Duration `json:"inactive_threshold,omitempty"`
	MaxAckPending int           `json:"max_ack_pending,omitempty"`
}

// unsupportedStreamSettings says why a setting is refused, and what a user can do instead.
var unsupportedStreamSettings = map[string]string{
	"mirror":              "a stream of Tidewire follows no other by itself: read that stream through any node, or copy it with `tidewire mirror`",
	"mirror_direct":       "Tidewire has no mirrors: leave out mirror_direct",
	"sources":             "Tidewire has no sources: have one stream capture all the subjects, or copy the records with a consumer",
	"republish":           "Tidewire does not republish: subscribe to the subjects of the stream instead",
	"first_seq":           "Tidewire counts the messages of a stream from 1: leave out first_seq",
	"subject_transform":   "Tidewire does not change subjects: publish to the subject that a message should have",
	"allow_msg_counter":   "Tidewire has no counters: store the sum yourself, under the condition that nobody has changed it",
	"allow_msg_schedules": "Tidewire does not schedule messages: publish them when it is time",
	"allow_batched":       "Tidewire has no batches for NATS clients: publish asynchronously instead, which is as fast",
	"persist_mode":        "Tidewire syncs each message to disk before it acknowledges it: leave out persist_mode",
	"placement":           "Tidewire chooses the nodes of a stream itself: leave out placement",
}

// ParseStreamConfig parses the settings that a client has sent, and fills in defaults. It refuses settings that
// Tidewire does not support.
func ParseStreamConfig(data []byte) (*StreamConfig, error) {
	var given map[string]json.RawMessage
	c := &StreamConfig{}
	if err := json.Unmarshal(data, &given); err != nil {
		return nil, Refuse(400, 10025, "invalid JSON: %v", err)
	}
	// `nats bench` allows both kinds of batches in each stream that it creates, whether it sends any or not. It gets a
	// stream that says it has no fast batches, and that refuses their messages.
	if !isUnset(given["allow_atomic"]) && !isUnset(given["allow_batched"]) {
		delete(given, "allow_batched")
	}
	known := namesOf(reflect.TypeFor[StreamConfig]())
	for _, name := range slices.Sorted(maps.Keys(given)) {
		why, unsupported := unsupportedStreamSettings[name]
		switch {
		case name != "metadata" && isUnset(given[name]), name == "persist_mode" && string(given[name]) == `"default"`:
			delete(given, name) // so that a value such as -1 does not have to fit the type of the field
		case unsupported:
			return nil, Refuse(400, 10052, "%s", why)
		case !known[name] && name != "pedantic":
			return nil, Refuse(400, 10052, "Tidewire does not know the setting %s of streams: leave it out", name)
		}
	}
	clean, err := json.Marshal(given)
	if err == nil {
		err = json.Unmarshal(clean, c)
	}
	if err != nil {
		return nil, Refuse(400, 10025, "invalid JSON: %v", err)
	}
	if err := cmp.Or(c.Complete(), c.check()); err != nil {
		return nil, err
	}
	return c, nil
}

// fieldsOf returns the names of the fields in JSON.
func fieldsOf(v any) map[string]bool {
	b, _ := json.Marshal(v)
	var all map[string]json.RawMessage
	_ = json.Unmarshal(b, &all)
	names := map[string]bool{"description": true, "subjects": true, "metadata": true} // those are left out if they are empty
	for name := range all {
		names[name] = true
	}
	return names
}

// isUnset reports whether a value stands for none. Clients send all of these for what their user has not set.
func isUnset(value json.RawMessage) bool {
	switch string(bytes.TrimSpace(value)) {
	case "", "null", "false", "0", "-1", `""`, "[]", "{}", `"0001-01-01T00:00:00Z"`:
		return true
	}
	var fields map[string]json.RawMessage
	if json.Unmarshal(value, &fields) != nil {
		return false
	}
	for _, field := range fields {
		if bytes.HasPrefix(field, []byte("{")) || !isUnset(field) {
			return false
		}
	}
	return true
}

// Complete fills in defaults, and refuses values that Tidewire does not have.
func (c *StreamConfig) Complete() error {
	for _, v := range []*int64{&c.MaxMsgs, &c.MaxBytes, &c.MaxPer, &c.MaxSize} {
		if *v <= 0 {
			*v = -1
		}
	}
	if c.MaxConsumers <= 0 {
		c.MaxConsumers = -1
	}
	if len(c.Subjects) == 0 {
		c.Subjects = []string{c.Name}
	}
	if c.Duplicates == 0 {
		c.Duplicates = streamrules.Window(0, c.MaxAge)
	}
	for _, s := range []struct {
		value *string
		known []string // the first is the default
	}{
		{&c.Retention, []string{"limits", "workqueue", "interest"}},
		{&c.Discard, []string{"old", "new"}},
		{&c.Storage, []string{"file", "memory"}},
		{&c.Compression, []string{"none", "s2"}},
	} {
		if *s.value == "" {
			*s.value = s.known[0]
		}
		if !slices.Contains(s.known, *s.value) {
			return Refuse(400, 10052, "Tidewire does not know %q", *s.value)
		}
	}
	if c.MarkerTTL > 0 { // markers are messages that expire and roll up
		c.AllowTTL = true
		c.AllowRollup = true
		c.DenyPurge = false
	}
	if c.Sealed {
		c.MaxAge = 0
		c.Discard = "new"
		c.DenyDelete = true
		c.DenyPurge = true
		c.AllowRollup = false
	}
	switch badName := importnames.ValidNATSName(c.Name); {
	case badName != nil:
		return Refuse(400, 10052, "%v", badName)
	case c.MaxAge > 0 && c.MaxAge < time.Millisecond:
		return Refuse(400, 10052, "max_age is %s, and must be at least 1ms: its unit is nanoseconds", c.MaxAge)
	case c.MaxAge < 0 || c.Duplicates < 0 || c.Replicas < 0:
		return Refuse(400, 10052, "max_age, duplicate_window and num_replicas cannot be below 0")
	}
	for _, s := range c.Subjects {
		if err := wire.ValidFilter(s); err != nil {
			return err
		}
		if reserved := protocol.Reserved(s); reserved != "" {
			return Refuse(400, 10052, "a stream cannot capture %s, as clients need %s for their requests", s, reserved)
		}
	}
	return nil
}

// NativeLimit converts a NATS limit, for which -1 means none, to a Tidewire limit, for which 0 does.
func NativeLimit(n int64) uint64 { return uint64(max(n, 0)) }

// NativeRetention returns the limits of the stream as Tidewire's retention settings.
func (c *StreamConfig) NativeRetention() wire.Retention {
	return wire.Retention{
		MaxAge:     c.MaxAge.Round(time.Millisecond),
		MaxBytes:   NativeLimit(c.MaxBytes),
		MaxRecords: NativeLimit(c.MaxMsgs),
	}
}

// keepLatest returns catalog.Stream.KeepLatest for a stream that gets these settings; st is nil for a new one.
// Compaction is the cheapest way to limit each subject, so a stream has it from its start for as long as the limit is
// low enough. Otherwise streamrules removes the older messages.
func (c *StreamConfig) keepLatest(st *catalog.Stream) uint32 {
	if c.MaxPer > wire.MaxKeepLatest || (st != nil && st.KeepLatest == 0) {
		return 0
	}
	return uint32(NativeLimit(c.MaxPer))
}

// notedConfig is the JSON of streamnotes.NATS.
type notedConfig struct {
	StreamConfig
	// StorageGiven says that Storage is what the client has asked for. Notes without it say "file" for both kinds.
	StorageGiven bool `json:"storage_given,omitempty"`
	// Limit is the max_record_bytes that these settings gave the stream.
	Limit wire.RecordLimit `json:"record_limit,omitempty"`
}

func (n *notedConfig) notes() (catalog.Notes, error) {
	b, err := json.Marshal(n)
	return streamnotes.NATS.Set(nil, string(b)), err
}

// Notes returns the notes of a stream with these settings.
func (c *StreamConfig) Notes() (catalog.Notes, error) {
	n := &notedConfig{StreamConfig: *c, StorageGiven: true}
	if !c.setByOperator {
		n.Limit = c.limit
	}
	return n.notes()
}

// ConfigOf returns the settings of a stream as its NATS client gave them. Settings that Tidewire has too can have
// changed since: they have their current values.
func ConfigOf(st *catalog.Stream) *StreamConfig {
	noted := new(notedConfig)
	if note := SavedSettings(st); note != "" {
		_ = json.Unmarshal([]byte(note), noted) // notedConfig.notes has encoded it
	}
	c := &noted.StreamConfig
	c.anyStorage = !noted.StorageGiven
	c.readLimit(st, noted.Limit)
	natsLimit := func(n uint64) int64 {
		if n == 0 {
			return -1
		}
		return int64(n)
	}
	c.Name = NameOf(st)
	c.Subjects = st.Subjects
	c.Replicas = int(st.Replicas)
	c.Sealed = st.Sealed
	c.MaxMsgs = natsLimit(st.Retention.MaxRecords)
	c.MaxBytes = natsLimit(st.Retention.MaxBytes)
	if st.KeepLatest > 0 {
		c.MaxPer = int64(st.KeepLatest)
	}
	if c.MaxAge.Round(time.Millisecond) != st.Retention.MaxAge {
		c.MaxAge = st.Retention.MaxAge
	}
	c.Duplicates = streamrules.Window(c.Duplicates, c.MaxAge)
	_ = c.Complete()
	return c
}

// Same reports whether a client asks for the settings that a stream has.
func (c *StreamConfig) Same(current *StreamConfig) bool {
	asked := *c
	if current.anyStorage {
		asked.Storage = current.Storage
	}
	if c.sameSize(current) {
		asked.MaxSize = current.MaxSize
	}
	return SameJSON(&asked, current)
}

// NameOf returns the name by which NATS clients know a stream.
func NameOf(st *catalog.Stream) string { return importnames.NATSName(st.Name, SavedSettings(st)) }

// StreamNamed returns the stream that NATS clients know by a name, or nil.
func StreamNamed(state *catalog.State, name string) *catalog.Stream {
	if st := state.Stream(importnames.StreamName(name)); st != nil && NameOf(st) == name {
		return st
	}
	return nil
}

// CheckServed returns an error if NATS clients cannot use the stream.
func CheckServed(st *catalog.Stream) error {
	switch {
	case len(st.Partitions) != 1:
		return Refuse(400, 10052, "stream %s has %d partitions, and NATS clients can use those with 1",
			NameOf(st), len(st.Partitions))
	case strings.Contains(NameOf(st), "."):
		return Refuse(400, 10052, "the name of stream %s has a dot, and NATS clients cannot use it", st.Name)
	}
	return nil
}

// CheckPublishable returns an error if NATS clients cannot publish to the stream.
func CheckPublishable(st *catalog.Stream) error {
	if st.Sealed {
		return ErrSealed
	}
	return CheckServed(st)
}

// RefusesNew reports whether the stream refuses new messages when it is full, instead of deleting old ones.
func (c *StreamConfig) RefusesNew() bool {
	return c.Discard == "new" && (c.MaxMsgs >= 0 || c.MaxBytes >= 0 || c.DiscardPer)
}

// SubjectsToAuthorize returns the subjects for which a client that gives these filters needs a permission. That is the
// filters themselves, or the stream's subjects if there is no filter or one filter covers them all.
func SubjectsToAuthorize(st *catalog.Stream, filters ...string) []string {
	coversStream := func(f string) bool {
		return !slices.ContainsFunc(st.AllSubjects(), func(s string) bool { return !wire.Covers(f, s) })
	}
	if len(filters) == 0 || slices.ContainsFunc(filters, coversStream) {
		return st.AllSubjects()
	}
	return filters
}
