package mirror

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/internal/catalog/streamsettings"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// differences lists the settings that would change if target became the standby of source, each as "name old → new".
func differences(source, target *adminv1.Stream) (all []string) {
	theirs, ours := copiedSettings(source), copiedSettings(target)
	both := maps.Clone(theirs)
	maps.Copy(both, ours)
	for _, name := range slices.Sorted(maps.Keys(both)) {
		if theirs[name] != ours[name] {
			change := fmt.Sprintf("%s %s → %s", name, cmp.Or(ours[name], "none"), cmp.Or(theirs[name], "none"))
			all = append(all, prose.Printable(change))
		}
	}
	return all
}

// copiedSettings returns the values of the settings that a standby follows, with the names that events give them.
func copiedSettings(st *adminv1.Stream) map[string]string {
	values := map[string]string{"subjects": strings.Join(st.Subjects, ",")}
	for _, s := range streamsettings.All {
		if n := cmp.Or(s.Get(st), s.Unset); n != 0 && !s.Local {
			values[s.Key] = s.Text(n)
		}
	}
	for _, setting := range st.KafkaSettings {
		name, value, _ := strings.Cut(setting, "=")
		values["kafka."+name] = value
	}
	var nats map[string]json.RawMessage
	_ = json.Unmarshal([]byte(st.NatsSettings), &nats) // empty unless a NATS client has set the stream
	for name, value := range nats {
		isStreamSetting := slices.Contains([]string{"subjects", "max_age", "max_bytes", "max_msgs", "sealed"}, name)
		if !isStreamSetting {
			values["nats."+name] = strings.Trim(string(value), `"`)
		}
	}
	return values
}

// lowerLimits says by which settings a source keeps fewer records than its target.
type lowerLimits struct {
	age     bool // the source has a lower age limit
	size    bool // the source has a lower limit of bytes or records
	perKey  bool // the source keeps fewer values of each key
	history bool // the source's lower size limit drops older values of keys in a NATS bucket
	policy  bool // the source deletes acked records, and the target has another policy
}

func (l lowerLimits) any() bool { return l != lowerLimits{} }

// lowerLimitsOf compares the retention of two streams, and returns the limits that are lower at source.
func lowerLimitsOf(source, target *adminv1.Stream) (l lowerLimits, err error) {
	theirs, err := rulesOf(source)
	if err != nil {
		return l, atSource(err)
	}
	ours, err := rulesOf(target)
	if err != nil {
		return l, atTarget(err)
	}
	below := func(limit, other uint64) bool { // 0 is no limit
		if limit == 0 {
			return false
		}
		return other == 0 || limit < other
	}
	smaller := func(limits, other *adminv1.Retention) bool {
		return below(limits.GetMaxBytes(), other.GetMaxBytes()) || below(limits.GetMaxRecords(), other.GetMaxRecords())
	}
	from, to := deletingLimits(source), deletingLimits(target)
	l.age = below(uint64(from.GetMaxAge().AsDuration()), uint64(to.GetMaxAge().AsDuration()))
	l.size = smaller(from, to)
	compactsSooner := !ours.limitDropsHistory || smaller(source.Retention, target.Retention)
	l.history = theirs.limitDropsHistory && compactsSooner
	l.perKey = l.history || below(uint64(theirs.perKey), uint64(ours.perKey))
	l.policy = source.RemovesFinished != "" && source.RemovesFinished != target.RemovesFinished
	return l, nil
}

// deletingLimits returns the limits by which a stream deletes its oldest records.
func deletingLimits(st *adminv1.Stream) *adminv1.Retention {
	switch {
	case st.Sealed:
		return nil
	case st.KeepsWhenFull:
		return &adminv1.Retention{MaxAge: st.Retention.GetMaxAge()}
	}
	return st.Retention
}
