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

// settings are the configs of a topic.
type settings struct {
	limits   wire.Retention
	compacts bool
	keeps    bool                // the policy lacks "delete", so the limits do not apply
	atOnce   bool                // retention.ms is 0. The limit is then 1 ms, because a stream takes 0 for no limit.
	implied  bool                // no client has set the policy: it follows from the limits
	resized  bool                // a client has set or reset max.message.bytes
	others   kafkatopic.Settings // it has a retention config only if the value means no limit
}

// settingsIn returns the settings that a stream has.
func settingsIn(st *catalog.Stream) settings {
	compacts := st.KeepLatest > 0
	implied := streamnotes.KafkaPolicy.In(st.Notes) == ""
	deletes := st.Retention != wire.Retention{} || !implied
	s := settings{compacts: compacts, keeps: compacts && !deletes, implied: implied, others: streamnotes.Kafka(st.Notes)}
	for _, name := range []string{kafkatopic.RetentionTime, kafkatopic.RetentionBytes} {
		if value, has := s.others[name]; has {
			_ = s.set(name, &value) // an invalid value is no limit
		}
	}
	if s.atOnce { // so is a stored 0
		s.limits.MaxAge = 0
	}
	if !s.keeps {
		s.limits = st.Retention
	}
	s.atOnce = s.limits.MaxAge == time.Millisecond && streamnotes.KafkaAtOnce.In(st.Notes)
	return s
}

// set changes a setting; a nil value means its default.
func (s *settings) set(name string, value *string) (err error) {
	var limit uint64
	switch name {
	case cleanupPolicy:
		return s.setPolicy(value)
	case kafkatopic.RetentionTime:
		s.atOnce = value != nil && strings.TrimSpace(*value) == "0"
		if s.atOnce {
			value = new("1")
		}
		limit, err = parseLimit(name, value, math.MaxInt64/int64(time.Millisecond))
		s.limits.MaxAge = time.Duration(limit) * time.Millisecond
	case kafkatopic.MaxMessageBytes:
		s.resized = true
	case kafkatopic.RetentionBytes:
		limit, err = parseLimit(name, value, math.MaxInt64-1)
		s.limits.MaxBytes = limit
	}
	delete(s.others, name)
	if err != nil || value == nil || limit > 0 {
		return err
	}
	if err := s.others.Set(name, *value); err != nil {
		return refused(kerr.InvalidConfig, "Invalid topic config: %v.", err)
	}
	return nil
}

func (s *settings) setPolicy(value *string) error {
	if value == nil {
		s.compacts = false
		s.keeps = false
		s.implied = true
		return nil
	}
	policies := strings.Split(strings.Join(strings.Fields(*value), ""), ",")
	s.compacts = slices.Contains(policies, "compact")
	s.keeps = !slices.Contains(policies, "delete")
	s.implied = false
	if slices.ContainsFunc(policies, func(p string) bool { return p != "compact" && p != "delete" }) {
		return refused(kerr.InvalidConfig, "%s is %.40q. Use delete, compact, or both with a comma.", cleanupPolicy, *value)
	}
	return nil
}

func (s *settings) policy() string {
	switch {
	case s.keeps:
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

// recordLimit returns the new limit of a stream's records; nil if it stays. Call it before notes, which then keep
// max.message.bytes only if the limit does not say it.
func (s *settings) recordLimit() *wire.RecordLimit {
	if !s.resized {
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
	if s.keeps {
		return wire.Retention{MaxRecords: s.limits.MaxRecords}
	}
	return s.limits
}

// asked returns all settings but the policy.
func (s *settings) asked() kafkatopic.Settings {
	all := maps.Clone(s.others)
	if ms := s.limits.MaxAge.Milliseconds(); ms > 0 {
		all[kafkatopic.RetentionTime] = strconv.FormatInt(ms, 10)
	}
	if s.limits.MaxBytes > 0 {
		all[kafkatopic.RetentionBytes] = strconv.FormatUint(min(s.limits.MaxBytes, math.MaxInt64), 10)
	}
	return all
}

// notes returns the change to the notes that a stream has, or nil if they are right.
func (s *settings) notes(has catalog.Notes) catalog.Notes {
	stored := s.others
	if s.keeps { // as in Kafka, the limits apply once the policy has "delete"
		stored = s.asked()
	}
	changes := streamnotes.KafkaChanges(stored, has)
	policy := ""
	if !s.keeps && (!s.implied || s.compacts && s.limits == wire.Retention{}) { // in Kafka, removing a limit keeps the policy
		policy = s.policy()
	}
	if streamnotes.KafkaPolicy.In(has) != policy {
		streamnotes.KafkaPolicy.Set(changes, policy)
	}
	if was := streamnotes.KafkaAtOnce.In(has); s.atOnce && !was {
		streamnotes.KafkaAtOnce.Set(changes)
	} else if was && !s.atOnce {
		streamnotes.KafkaAtOnce.Clear(changes)
	}
	if len(changes) == 0 {
		return nil
	}
	return changes
}

// usesLogAppendTime reports whether Kafka clients get the log append time as the timestamp of a stream's records.
func usesLogAppendTime(st *catalog.Stream) bool { return streamnotes.UsesLogAppendTime(st.Notes) }
