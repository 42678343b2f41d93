package kafka

import (
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	retentionTime  = "retention.ms"
	retentionBytes = "retention.bytes"
	cleanupPolicy  = "cleanup.policy"

	unlimited = -1
)

// tuning are the settings that only tune Kafka's storage, besides segment.*. The door accepts them, and they change nothing.
var tuning = []string{"compression.type", "delete.retention.ms", "file.delete.delay.ms", "flush.messages", "flush.ms", "index.interval.bytes",
	"max.compaction.lag.ms", "min.cleanable.dirty.ratio", "min.insync.replicas", "preallocate"}

// fixed are the settings that have one value in Tidewire.
var fixed = map[string]string{"message.timestamp.type": "CreateTime", "min.compaction.lag.ms": "0", "unclean.leader.election.enable": "false"}

// settings are those of a topic that its stream has too. The zero value has the defaults.
type settings struct {
	limits   wire.Retention
	compacts bool
	keeps    bool // the policy lacks "delete", so the limits do not apply
	implied  bool // no client has set the policy: it follows from the limits
}

// set changes a setting; a nil value means its default.
func (s *settings) set(name string, value *string) (err error) {
	text := ""
	if value != nil {
		text = strings.TrimSpace(*value)
	}
	switch only, isFixed := fixed[name]; {
	case name == retentionTime:
		var ms uint64
		ms, err = parseLimit(name, value, math.MaxInt64/int64(time.Millisecond))
		s.limits.MaxAge = time.Duration(ms) * time.Millisecond
	case name == retentionBytes:
		s.limits.MaxBytes, err = parseLimit(name, value, math.MaxInt64-1)
	case name == cleanupPolicy && value == nil:
		s.compacts, s.keeps = false, false
	case name == cleanupPolicy:
		policies := strings.Split(strings.ReplaceAll(text, " ", ""), ",")
		s.compacts, s.keeps = slices.Contains(policies, "compact"), !slices.Contains(policies, "delete")
		s.implied = false
		if slices.ContainsFunc(policies, func(p string) bool { return p != "compact" && p != "delete" }) {
			err = refused(kerr.InvalidConfig, "%s is %q. Use delete, compact, or both with a comma.", name, text)
		}
	case name == "max.message.bytes":
		if n, _ := strconv.ParseInt(text, 10, 64); value != nil && n < 1_000_000 {
			err = refused(kerr.InvalidConfig, "A batch has at most %d bytes in Tidewire, and a topic cannot lower that. Remove %s.", wire.MaxBatch, name)
		}
	case isFixed && value != nil && text != only:
		err = refused(kerr.InvalidConfig, "In Tidewire, %s is always %s. Remove it.", name, only)
	case !isFixed && !strings.HasPrefix(name, "segment.") && !slices.Contains(tuning, name):
		err = refused(kerr.InvalidConfig, "Tidewire does not have the setting %s. Remove it.", name)
	}
	return err
}

// parseLimit returns a limit of retention, or 0 for none. A number above most is as good as none.
func parseLimit(name string, value *string, most int64) (uint64, error) {
	if value == nil {
		return 0, nil
	}
	n, err := strconv.ParseInt(strings.TrimSpace(*value), 10, 64)
	switch {
	case err != nil || n == 0 || n < unlimited:
		return 0, refused(kerr.InvalidConfig, "%s is %q. Use a whole number above 0, or -1 for no limit.", name, *value)
	case n == unlimited || n > most:
		return 0, nil
	}
	return uint64(n), nil
}

// retention returns the limits that apply.
func (s *settings) retention() wire.Retention {
	if s.keeps {
		return wire.Retention{MaxRecords: s.limits.MaxRecords}
	}
	return s.limits
}

// notes returns the change to the notes that a stream has, or nil if they are right.
func (s *settings) notes(has cluster.Notes) cluster.Notes {
	policy := ""
	if s.compacts && !s.keeps && (!s.implied || s.limits == wire.Retention{}) { // in Kafka, removing a limit keeps the policy
		policy = "compact,delete"
	}
	if has[cluster.KafkaPolicyNote] == policy {
		return nil
	}
	return cluster.Notes{cluster.KafkaPolicyNote: policy}
}

// settingsIn returns the settings that a stream has.
func settingsIn(st *cluster.Stream) settings {
	compacts, implied := st.KeepLatest > 0, st.Notes[cluster.KafkaPolicyNote] == ""
	deletes := st.Retention != wire.Retention{} || !implied
	return settings{limits: st.Retention, compacts: compacts, keeps: compacts && !deletes, implied: implied}
}

// settingsOf returns what clients learn of the settings of a stream.
func settingsOf(st *cluster.Stream) (all []kmsg.DescribeConfigsResponseResourceConfig) {
	add := func(name, value string, kind kmsg.ConfigType, isDefault, readOnly bool) {
		source := kmsg.ConfigSourceDynamicTopicConfig
		if isDefault {
			source = kmsg.ConfigSourceDefaultConfig
		}
		all = append(all, kmsg.DescribeConfigsResponseResourceConfig{Name: name, Value: &value, ConfigType: kind, IsDefault: isDefault, Source: source, ReadOnly: readOnly})
	}
	limit := func(name string, n uint64) {
		if n == 0 {
			add(name, strconv.Itoa(unlimited), kmsg.ConfigTypeLong, true, false)
		} else {
			add(name, strconv.FormatUint(n, 10), kmsg.ConfigTypeLong, false, false)
		}
	}
	s, policy := settingsIn(st), "delete"
	if s.keeps {
		policy = "compact"
	} else if s.compacts {
		policy = "compact,delete"
	}
	add(cleanupPolicy, policy, kmsg.ConfigTypeList, !s.compacts, false)
	limit(retentionTime, uint64(st.Retention.MaxAge.Milliseconds()))
	limit(retentionBytes, st.Retention.MaxBytes)
	add("max.message.bytes", strconv.Itoa(wire.MaxBatch), kmsg.ConfigTypeInt, true, true)
	add("message.timestamp.type", fixed["message.timestamp.type"], kmsg.ConfigTypeString, true, true)
	add("min.insync.replicas", strconv.Itoa(int(st.Replicas)/2+1), kmsg.ConfigTypeInt, true, true)
	return all
}

// usesLogAppendTime reports whether Kafka clients get the log append time as the timestamp of a stream's records.
func usesLogAppendTime(st *cluster.Stream) bool {
	return st.Notes["kafka.message.timestamp.type"] == "LogAppendTime"
}
