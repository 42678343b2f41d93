// Package kafkatopic has the topic configs of Kafka: which ones exist, how a stream stores them, and which values hold.
//
// A stream stores each value that a client has asked for in a note, under "kafka." and the name of the config.
// Retention limits that apply are fields of the stream instead, and cleanup.policy is not part of Settings.
package kafkatopic

import (
	"cmp"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
)

const (
	notePrefix = "kafka."
	maxValue   = 256 // bytes

	// MinTombstoneTime is how long every compacted stream keeps a tombstone. Replicas that catch up rely on it.
	MinTombstoneTime = 24 * time.Hour
)

// Settings are the values that clients have asked for, by the name of the config.
type Settings map[string]string

// FromNotes returns the settings in the notes of a stream. The result is never nil.
func FromNotes(notes map[string]string) Settings {
	s := make(Settings)
	for i := 0; i < len(Configs) && len(notes) > 0; i++ {
		if value := notes[notePrefix+Configs[i].Name]; value != "" {
			s[Configs[i].Name] = value
		}
	}
	return s
}

// Parse returns the settings in a result of List. With an error, it returns the valid ones.
func Parse(list []string) (s Settings, err error) {
	s = make(Settings)
	for _, item := range list {
		name, value, _ := strings.Cut(item, "=")
		err = cmp.Or(err, s.Set(name, value))
	}
	return s, err
}

// List returns each setting as NAME=VALUE, as the admin API has them.
func (s Settings) List() (list []string) {
	for _, c := range Configs {
		if value := s[c.Name]; value != "" {
			list = append(list, c.Name+"="+value)
		}
	}
	return list
}

// NoteChanges returns the notes to set so that a stream with the given notes has exactly s. An empty one is removed.
func (s Settings) NoteChanges(notes map[string]string) map[string]string {
	changes := make(map[string]string)
	for _, c := range Configs {
		if notes[notePrefix+c.Name] != s[c.Name] {
			changes[notePrefix+c.Name] = s[c.Name]
		}
	}
	return changes
}

// DescribeChanges returns a phrase for each setting in a change of notes, for the audit log.
func DescribeChanges(changes map[string]string) (phrases []string) {
	for _, c := range Configs {
		if value, changed := changes[notePrefix+c.Name]; changed {
			phrases = append(phrases, fmt.Sprintf("%s %q", c.Name, value))
		}
	}
	return phrases
}

// Set checks a value and stores it.
func (s Settings) Set(name, value string) error {
	c, value := find(name), strings.TrimSpace(value)
	switch {
	case c == nil && strings.HasPrefix(name, "segment."): // accepted for compatibility, though Kafka does not have it
		return nil
	case c == nil:
		return fmt.Errorf("the setting %.100s does not exist in Tidewire: remove it", name)
	case !c.lenient && !c.valid(value):
		return fmt.Errorf("%s is %.40q: use %s", name, value, c.expected())
	}
	if s[name] = strings.TrimSpace(strings.ToValidUTF8(value[:min(len(value), maxValue)], "?")); s[name] == "" {
		delete(s, name)
	}
	return nil
}

// UsesLogAppendTime reports whether Kafka clients get the log append time as the timestamp of a record, in a stream
// with these notes. It does not allocate.
func UsesLogAppendTime(notes map[string]string) bool {
	return notes[notePrefix+TimestampType] == LogAppendTime
}

// CompactionLag returns how long compaction leaves a record alone.
func (s Settings) CompactionLag() time.Duration { return s.duration(MinCompactionLag) }

// TombstoneTime returns how long compaction keeps a tombstone at least.
func (s Settings) TombstoneTime() time.Duration {
	return max(s.duration(DeleteRetention), MinTombstoneTime)
}

func (s Settings) duration(name string) time.Duration {
	return time.Duration(min(max(number(s[name]), 0), math.MaxInt64/int64(time.Millisecond))) * time.Millisecond
}

// Enforced returns the names of the settings that make nodes treat the stream differently. They need cluster.FormatKafka.
func (s Settings) Enforced() (names []string) {
	if s[TimestampType] == LogAppendTime {
		names = append(names, TimestampType)
	}
	if s.CompactionLag() > 0 {
		names = append(names, MinCompactionLag)
	}
	if s.TombstoneTime() > MinTombstoneTime {
		names = append(names, DeleteRetention)
	}
	return names
}

// number returns 0 for a text that is not an int64.
func number(text string) int64 {
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return 0
	}
	return n
}
