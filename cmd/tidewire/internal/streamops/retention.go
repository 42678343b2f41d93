package streamops

import (
	"encoding/json"
	"fmt"
	"strings"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog/impact"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// RetentionText describes a stream's retention. keepLatest and keepsWhenFull are the fields of the admin API.
func RetentionText(st *client.Stream, keepLatest uint32, keepsWhenFull bool) string {
	if keepLatest == 0 && !keepsWhenFull {
		return limitsText(st)
	}
	// In these streams, only the age limit deletes the oldest records. The other limits get their own phrase.
	text := limitsText(&client.Stream{MaxAge: st.MaxAge})
	limitFormat := ", also beyond its limit of %s a partition"
	switch {
	case keepLatest == 0:
		limitFormat = " (discard: new refuses NATS publishes at %s)"
	case st.MaxAge > 0:
		text += ", and of these only " + impact.NewestOfKey(keepLatest)
	default:
		text = impact.NewestOfKey(keepLatest)
	}
	var limits []string
	if st.MaxBytes > 0 {
		limits = append(limits, prose.ExactSize(st.MaxBytes))
	}
	if st.MaxRecords > 0 {
		limits = append(limits, prose.Plural(st.MaxRecords, "record"))
	}
	if len(limits) > 0 {
		text += fmt.Sprintf(limitFormat, strings.Join(limits, " or "))
	}
	return text
}

// PerSubject returns the max_msgs_per_subject of a NATS stream that is not compacted; 0 if it has none. s may be nil.
func PerSubject(s *adminv1.Stream) int64 {
	var nats struct {
		PerSubject int64 `json:"max_msgs_per_subject"`
	}
	if s.GetKeepLatest() > 0 || json.Unmarshal([]byte(s.GetNatsSettings()), &nats) != nil {
		return 0
	}
	return max(nats.PerSubject, 0)
}

// OfEachSubject returns the phrase for a limit of count records a subject, or "" if count is 0. Callers append it to
// the texts of RetentionText and UntilFinished.
func OfEachSubject(count int64) string {
	if count == 0 {
		return ""
	}
	return ", but only the newest " + prose.Plural(count, "record") + " of each subject"
}

// UntilFinished returns the phrase for a stream that removes acked records, or "" for any other. policy is
// RemovesFinished of the admin API. Callers append it to the text of RetentionText.
func UntilFinished(policy string) string {
	return map[string]string{
		"workqueue": ", until a consumer has acked it",
		"interest":  ", until all its consumers have acked it",
	}[policy]
}

// limitsText describes a stream's limits by age, size and number of records.
func limitsText(st *client.Stream) string {
	var s []string
	if st.MaxAge > 0 {
		s = append(s, "the last "+prose.Duration(st.MaxAge))
	}
	if st.MaxBytes > 0 {
		s = append(s, "the newest "+prose.ExactSize(st.MaxBytes)+" a partition")
	}
	if st.MaxRecords > 0 {
		s = append(s, "the newest "+prose.Plural(st.MaxRecords, "record")+" a partition")
	}
	switch len(s) {
	case 0:
		return "everything"
	case 1:
		return "at least " + s[0]
	}
	return "at least " + strings.Join(s, " or ") + ", whichever is less"
}
