package streamnotes

import (
	"fmt"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/interop/kafkatopic"
)

// Kafka returns the topic configs in the notes of a stream. The result is never nil.
func Kafka(notes catalog.Notes) kafkatopic.Settings {
	s := make(kafkatopic.Settings)
	for i := 0; i < len(kafkatopic.Configs) && len(notes) > 0; i++ {
		if value := kafka.Of(kafkatopic.Configs[i].Name).In(notes); value != "" {
			s[kafkatopic.Configs[i].Name] = value
		}
	}
	return s
}

// KafkaChanges returns the change that gives a stream with these notes exactly the topic configs s. It removes other
// configs by setting them to "".
func KafkaChanges(s kafkatopic.Settings, notes catalog.Notes) catalog.Notes {
	changes := make(catalog.Notes)
	for _, c := range kafkatopic.Configs {
		if note := kafka.Of(c.Name); note.In(notes) != s[c.Name] {
			note.Set(changes, s[c.Name])
		}
	}
	return changes
}

// DescribeKafka returns a phrase for each setting in a change of notes, for the audit log.
func DescribeKafka(changes catalog.Notes) (phrases []string) {
	for _, c := range kafkatopic.Configs {
		if value, changed := changes[kafka.Of(c.Name).name()]; changed {
			phrases = append(phrases, fmt.Sprintf("%s %q", c.Name, value))
		}
	}
	return phrases
}

// UsesLogAppendTime reports whether Kafka clients get the log append time as the timestamp of a record, in a stream
// with these notes. It does not allocate.
func UsesLogAppendTime(notes catalog.Notes) bool {
	return Text(kafka+kafkatopic.TimestampType).In(notes) == kafkatopic.LogAppendTime
}
