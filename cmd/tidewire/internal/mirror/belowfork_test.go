package mirror

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/internal/timeline"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// If a change of a limit were overlooked, the records that the earlier limit has dropped would pass for erased.
func TestLastLimitChange(t *testing.T) {
	var events []*adminv1.Event // the newest first
	for i := range timeline.MostOfKind {
		events = append(events, &adminv1.Event{Time: timestamppb.New(time.Unix(int64(1000-i), 0)), Streams: []string{"other"},
			Changes: []*adminv1.FieldChange{{Field: "max_age", Before: "1d", After: "2d"}}})
	}
	events[5].Streams = []string{"changed"}
	for _, c := range []struct {
		stream string
		events int
		want   time.Time
	}{
		{"changed", len(events), time.Unix(995, 0)},
		{"unchanged", len(events) - 1, time.Time{}},
		{"forgotten", len(events), events[len(events)-1].Time.AsTime()},
	} {
		if got := lastLimitChange(events[:c.events], c.stream); !got.Equal(c.want) {
			t.Errorf("stream %s: got %v, want %v", c.stream, got, c.want)
		}
	}
}
