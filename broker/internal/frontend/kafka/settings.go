package kafka

import (
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/interop/kafkatopic"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	cleanupPolicy = "cleanup.policy"

	unlimited = -1
)

// settings are the Kafka configs of one topic. They translate between Kafka's names and a stream's retention and
// compaction. What a stream has no field for is stored in its notes.
type settings struct {
	limits        wire.Retention
	compacts      bool
	compactOnly   bool                // the policy lacks "delete", so the limits do not apply
	zeroRetention bool                // retention.ms is 0. The limit is then 1 ms, because a stream takes 0 for no limit.
	policyImplied bool                // no client has set the policy: it follows from the limits
	limitChanged  bool                // a client has set or reset max.message.bytes
	others        kafkatopic.Settings // all other configs; also a retention config whose value means "no limit"
}

// settingsIn returns the settings that a stream has.
func settingsIn(st *catalog.Stream) settings {
	compacts := st.KeepLatest > 0
	implied := streamnotes.KafkaPolicy.In(st.Notes) == ""
	deletes := st.Retention != wire.Retention{} || !implied
	s := settings{
		compacts:      compacts,
		compactOnly:   compacts && !deletes,
		policyImplied: implied,
		others:        streamnotes.Kafka(st.Notes),
	}
	// The notes have the retention limits that do not apply now, such as those of a topic that is only compacted.
	for _, name := range []string{kafkatopic.RetentionTime, kafkatopic.RetentionBytes} {
		if value, has := s.others[name]; has {
			_ = s.set(name, &value) // an invalid value is no limit
		}
	}
	if s.zeroRetention { // a stored 0 also means no limit
		s.limits.MaxAge = 0
	}
	if !s.compactOnly {
		s.limits = st.Retention
	}
	s.zeroRetention = s.limits.MaxAge == time.Millisecond && streamnotes.KafkaAtOnce.In(st.Notes)
	return s
}

// set changes a setting; a nil value means its default.
func (s *settings) set(name string, value *string) (err error) {
	var limit uint64
	switch name {
	case cleanupPolicy:
		return s.setPolicy(value)
	case kafkatopic.RetentionTime:
		s.zeroRetention = value != nil && strings.TrimSpace(*value) == "0"
		if s.zeroRetention {
			value = new("1")
		}
		limit, err = parseLimit(name, value, math.MaxInt64/int64(time.Millisecond))
		s.limits.MaxAge = time.Duration(limit) * time.Millisecond
	case kafkatopic.MaxMessageBytes:
		s.limitChanged = true
	case kafkatopic.RetentionBytes:
		limit, err = parseLimit(name, value, math.MaxInt64-1)
		s.limits.MaxBytes = limit
	}
	// A limit above 0 is in s.limits. Any other value is kept as text in s.others.
	delete(s.others, name)
	if err != nil || value == nil || limit > 0 {
		return err
	}
	if err := s.others.Set(name, *value); err != nil {
		return refused(kerr.InvalidConfig, "Invalid topic config: %v.", err)
	}
	return nil
}

// setPolicy sets cleanup.policy; a nil value means its default.
func (s *settings) setPolicy(value *string) error {
	if value == nil {
		s.compacts = false
		s.compactOnly = false
		s.policyImplied = true
		return nil
	}
	policies := strings.Split(strings.Join(strings.Fields(*value), ""), ",")
	s.compacts = slices.Contains(policies, "compact")
	s.compactOnly = !slices.Contains(policies, "delete")
	s.policyImplied = false
	if slices.ContainsFunc(policies, func(p string) bool { return p != "compact" && p != "delete" }) {
		return refused(kerr.InvalidConfig, "%s is %.40q. Use delete, compact, or both with a comma.", cleanupPolicy, *value)
	}
	return nil
}

// policy returns the value of cleanup.policy.
func (s *settings) policy() string {
	switch {
	case s.compactOnly:
		return "compact"
	case s.compacts:
		return "compact,delete"
	}
	return "delete"
}

// keepLatest returns the KeepLatest of a stream that gets this policy.
func (s *settings) keepLatest() uint32 {
	if s.compacts {
		return 1
	}
	return 0
}

// parseLimit returns a limit of retention, or 0 for none. A number above the given limit counts as none.
func parseLimit(name string, value *string, limit int64) (uint64, error) {
	if value == nil {
		return 0, nil
	}
	n, err := strconv.ParseInt(strings.TrimSpace(*value), 10, 64)
	switch {
	case err != nil || n == 0 || n < unlimited:
		return 0, refused(kerr.InvalidConfig, "%s is %q. Use a whole number above 0, or -1 for no limit.", name, *value)
	case n == unlimited || n > limit:
		return 0, nil
	}
	return uint64(n), nil
}

// recordLimit returns the new size limit of a stream's records, or nil if it stays. It removes max.message.bytes from
// s.others if the limit expresses it exactly, so call it before notes.
func (s *settings) recordLimit() *wire.RecordLimit {
	if !s.limitChanged {
		return nil
	}
	asked := s.others[kafkatopic.MaxMessageBytes]
	limit := kafkatopic.RecordLimit(asked)
	if asked == strconv.Itoa(int(limit)) {
		delete(s.others, kafkatopic.MaxMessageBytes)
	}
	return &limit
}

// retention returns the limits that apply.
func (s *settings) retention() wire.Retention {
	if s.compactOnly {
		return wire.Retention{MaxRecords: s.limits.MaxRecords}
	}
	return s.limits
}

// configs returns all settings but the policy, under Kafka's names.
func (s *settings) configs() kafkatopic.Settings {
	all := maps.Clone(s.others)
	if ms := s.limits.MaxAge.Milliseconds(); ms > 0 {
		all[kafkatopic.RetentionTime] = strconv.FormatInt(ms, 10)
	}
	if s.limits.MaxBytes > 0 {
		all[kafkatopic.RetentionBytes] = strconv.FormatUint(min(s.limits.MaxBytes, math.MaxInt64), 10)
	}
	return all
}

// notes returns the changes that bring a stream's current notes in line with the settings, or nil if none are needed.
func (s *settings) notes(current catalog.Notes) catalog.Notes {
	stored := s.others
	if s.compactOnly { // as in Kafka, the limits apply once the policy has "delete"
		stored = s.configs()
	}
	changes := streamnotes.KafkaChanges(stored, current)
	policy := ""
	// In Kafka, removing a limit keeps the policy. So the policy is stored unless it follows from the limits.
	compactsWithoutLimits := s.compacts && s.limits == wire.Retention{}
	if !s.compactOnly && (!s.policyImplied || compactsWithoutLimits) {
		policy = s.policy()
	}
	if streamnotes.KafkaPolicy.In(current) != policy {
		streamnotes.KafkaPolicy.Set(changes, policy)
	}
	if was := streamnotes.KafkaAtOnce.In(current); s.zeroRetention && !was {
		streamnotes.KafkaAtOnce.Set(changes)
	} else if was && !s.zeroRetention {
		streamnotes.KafkaAtOnce.Clear(changes)
	}
	if len(changes) == 0 {
		return nil
	}
	return changes
}

// usesLogAppendTime reports whether Kafka clients get the log append time as the timestamp of a stream's records.
func usesLogAppendTime(st *catalog.Stream) bool { return streamnotes.UsesLogAppendTime(st.Notes) }
