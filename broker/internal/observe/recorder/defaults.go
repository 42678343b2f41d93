package recorder

import (
	"cmp"
	"maps"

	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/internal/catalog/streamsettings"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/interop/kafkatopic"
	"github.com/tidewire/tidewire/internal/timeline"
	"github.com/tidewire/tidewire/proto/wire"
)

// changesOfStream returns the settings that differ between two versions of a stream. It shows a setting that is not set
// with its default, so a change from "not set" to the default value is no change.
func changesOfStream(was, is *catalog.Stream) []timeline.Change {
	set := timeline.Differences(valuesOfStream(was), valuesOfStream(is))
	old, now := effectiveValuesOfStream(was), effectiveValuesOfStream(is)
	var changes []timeline.Change
	for _, c := range set { // a default that only follows another setting is no change
		if old[c.Field] != now[c.Field] {
			changes = append(changes, timeline.Change{Field: c.Field, Before: old[c.Field], After: now[c.Field]})
		}
	}
	return changes
}

// effectiveValuesOfStream returns the settings of a stream, with the default for each one that is not set.
func effectiveValuesOfStream(st *catalog.Stream) map[string]string {
	defaults := map[string]string{"nats.retention": "limits", "nats.discard": "old"}
	for _, s := range streamsettings.All {
		defaults[s.Key] = valueOf(s.Unit, s.Unset)
	}
	topic := kafkatopic.Topic{
		Settings:    streamnotes.Kafka(st.Notes),
		Replicas:    int(st.Replicas),
		RecordLimit: st.RecordLimit,
	}
	for _, c := range kafkatopic.Configs {
		// The settings max_age and max_bytes already show the retention.
		if c.Name != kafkatopic.RetentionTime && c.Name != kafkatopic.RetentionBytes {
			defaults["kafka."+c.Name], _ = topic.Value(&c)
		}
	}
	return withDefaults(valuesOfStream(st), defaults)
}

// effectiveValuesOfConsumer returns the settings of a consumer, with the default for each one that is not set.
func effectiveValuesOfConsumer(c *definitions.Consumer) map[string]string {
	if c.Config.Kind != wire.KindQueue {
		return valuesOfConsumer(c)
	}
	return withDefaults(valuesOfConsumer(c), map[string]string{
		"ack_wait": valueOf(streamsettings.Duration, uint64(consumers.DefaultAckWait)),
		"backoff":  valueOf(streamsettings.Duration, uint64(consumers.DefaultBackoff)),
	})
}

// withDefaults returns a copy of values in which each empty value is replaced by its default.
func withDefaults(values, defaults map[string]string) map[string]string {
	effective := maps.Clone(values)
	for field, value := range defaults {
		effective[field] = cmp.Or(effective[field], value)
	}
	return effective
}
