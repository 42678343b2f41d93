package mirror

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/internal/timeline"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// If a former limit were overlooked, the records that it has dropped would pass for erased.
func TestFormerLimits(t *testing.T) {
	at := func(i int) time.Time { return time.Unix(int64(1e9-i), 0).UTC() }
	var events []*adminv1.Event // the newest first
	for i := range timeline.MostOfKind {
		events = append(events, &adminv1.Event{Time: timestamppb.New(at(i)), Streams: []string{"other"},
			Changes: []*adminv1.FieldChange{{Field: "max_age", Before: "1d", After: "2d"}}})
	}
	for i, c := range []struct{ stream, field, before string }{
		{"age", "max_age", "7d"},
		{"age", "max_age", "1h"},
		{"short", "max_age", "10s"},
		{"size", "max_bytes", "1GiB"},
		{"count", "max_records", "1000"},
		{"count", "max_records", "10"},
		{"unlimited", "max_age", ""},
	} {
		events[i].Streams, events[i].Changes = []string{c.stream}, []*adminv1.FieldChange{{Field: c.field, Before: c.before}}
	}
	for stream, want := range map[string]formerLimits{
		"age":       {before: at(1).Add(clockSlack - time.Hour)},
		"short":     {before: at(2)},
		"size":      {before: at(3)},
		"count":     {countLimitEnd: at(4), lowestCountLimit: 10},
		"unlimited": {},
		"unchanged": {},
	} {
		if got := formerLimitsIn(events[:len(events)-1], stream); got != want {
			t.Errorf("stream %s: got %v, want %v", stream, got, want)
		}
	}
	if got, want := formerLimitsIn(events, "age").before, at(len(events)-1); !got.Equal(want) {
		t.Errorf("with forgotten changes: got %v, want %v", got, want)
	}
}
