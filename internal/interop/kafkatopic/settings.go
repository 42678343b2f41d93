// Package kafkatopic has the topic configs of Kafka: which ones exist, and which values hold.
//
// A stream stores each value that a client has asked for in a note; see package streamnotes.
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
	maxValue = 256 // bytes

	// MinTombstoneTime is how long every compacted stream keeps a tombstone. Replicas that catch up rely on it.
	MinTombstoneTime = 24 * time.Hour
)

// Settings are the values that clients have asked for, by the name of the config.
type Settings map[string]string

// Parse reads settings of the form NAME=VALUE, as List returns them. If some are invalid, it returns the first error
// together with the valid ones.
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

// Set checks a value and stores it.
func (s Settings) Set(name, value string) error {
	c := find(name)
	value = strings.TrimSpace(value)
	switch {
	case c == nil && strings.HasPrefix(name, "segment."): // docs/reference/kafka.md accepts all of segment.*
		return nil
	case c == nil:
		return fmt.Errorf("the setting %.100s does not exist in Tidewire: remove it", name)
	case !c.lenient && !c.valid(value):
		return fmt.Errorf("%s is %.40q: use %s", name, value, c.expected())
	}
	truncated := value[:min(len(value), maxValue)]
	s[name] = strings.TrimSpace(strings.ToValidUTF8(truncated, "?"))
	if s[name] == "" {
		delete(s, name)
	}
	return nil
}

// CompactionLag returns how long compaction leaves a record alone.
func (s Settings) CompactionLag() time.Duration { return s.duration(MinCompactionLag) }

// TombstoneTime returns how long compaction keeps a tombstone at least.
func (s Settings) TombstoneTime() time.Duration {
	return max(s.duration(DeleteRetention), MinTombstoneTime)
}

// duration returns a setting that is given in milliseconds. A missing, invalid or negative value is 0.
func (s Settings) duration(name string) time.Duration {
	const maxMillis = math.MaxInt64 / int64(time.Millisecond)
	millis := min(max(number(s[name]), 0), maxMillis)
	return time.Duration(millis) * time.Millisecond
}

// Enforced returns the names of the settings that make nodes treat the stream differently.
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
