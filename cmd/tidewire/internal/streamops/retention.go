package streamops

import (
	"strings"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/impact"
	"github.com/tidewire/tidewire/internal/prose"
)

// KeepsOf is what a stream keeps, in words.
func KeepsOf(st *client.Stream, latest uint32) string {
	if latest == 0 {
		return keeps(st)
	}
	text := impact.NewestOfKey(latest)
	if st.MaxAge > 0 {
		text = keeps(&client.Stream{MaxAge: st.MaxAge}) + ", and of these only " + text
	}
	var limits []string
	if st.MaxBytes > 0 {
		limits = append(limits, prose.Size(st.MaxBytes))
	}
	if st.MaxRecords > 0 {
		limits = append(limits, prose.Plural(st.MaxRecords, "record"))
	}
	if len(limits) > 0 {
		text += ", also beyond its limit of " + strings.Join(limits, " or ") + " a partition"
	}
	return text
}

// UntilFinished follows KeepsOf. policy is RemovesFinished of the admin API.
func UntilFinished(policy string) string {
	return map[string]string{"workqueue": ", until a consumer has finished it", "interest": ", until all its consumers have finished it"}[policy]
}

// keeps is a stream's retention in words.
func keeps(st *client.Stream) string {
	var s []string
	if st.MaxAge > 0 {
		s = append(s, "the last "+prose.Duration(st.MaxAge))
	}
	if st.MaxBytes > 0 {
		s = append(s, "the newest "+prose.Size(st.MaxBytes)+" a partition")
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
