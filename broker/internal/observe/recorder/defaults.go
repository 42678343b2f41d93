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

// changesOfStream returns the settings that differ. One that is not set has the value that holds instead.
func changesOfStream(was, is *catalog.Stream) []timeline.Change {
	set := timeline.Differences(valuesOfStream(was), valuesOfStream(is))
	old, now := heldByStream(was), heldByStream(is)
	var changes []timeline.Change
	for _, c := range set { // a default that only follows another setting is no change
		if old[c.Field] != now[c.Field] {
			changes = append(changes, timeline.Change{Field: c.Field, Before: old[c.Field], After: now[c.Field]})
		}
	}
	return changes
}

// heldByStream is valuesOfStream with the defaults.
func heldByStream(st *catalog.Stream) map[string]string {
	defaults := map[string]string{"nats.retention": "limits", "nats.discard": "old"}
	for _, s := range streamsettings.All {
		defaults[s.Key] = valueOf(s.Unit, s.Unset)
	}
	topic := kafkatopic.Topic{Settings: streamnotes.Kafka(st.Notes), Replicas: int(st.Replicas), RecordLimit: st.RecordLimit}
	for _, c := range kafkatopic.Configs {
		if c.Name != kafkatopic.RetentionTime && c.Name != kafkatopic.RetentionBytes { // max_age and max_bytes say what holds
			defaults["kafka."+c.Name], _ = topic.Value(&c)
		}
	}
	return withDefaults(valuesOfStream(st), defaults)
}

// heldByConsumer is valuesOfConsumer with the defaults.
func heldByConsumer(c *definitions.Consumer) map[string]string {
	if c.Config.Kind != wire.KindQueue {
		return valuesOfConsumer(c)
	}
	return withDefaults(valuesOfConsumer(c), map[string]string{
		"ack_wait": valueOf(streamsettings.Duration, uint64(consumers.DefaultAckWait)),
		"backoff":  valueOf(streamsettings.Duration, uint64(consumers.DefaultBackoff)),
	})
}

func withDefaults(values, defaults map[string]string) map[string]string {
	held := maps.Clone(values)
	for field, value := range defaults {
		held[field] = cmp.Or(held[field], value)
	}
	return held
}
