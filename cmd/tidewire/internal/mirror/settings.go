package mirror

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/internal/catalog/streamsettings"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// standbySettings returns the settings that a standby stream needs to hold the same records as its source. The
// standby of a sealed source is sealed only at its promotion. Until then it has no retention, because a sealed
// source deletes nothing.
func standbySettings(source *adminv1.Stream) *adminv1.Stream {
	want := proto.CloneOf(source)
	if want.Sealed {
		want.Sealed = false
		want.Retention = nil
	}
	return want
}

// noteDifferences tells the user if id_window or max_publish_rate differ between a Tidewire source and a mirror
// that is no standby. Such a mirror does not copy changes of these settings, and digest does not cover them. They
// cannot be added to digest, because existing mirrors have stored its result.
func (m *Mirror) noteDifferences() {
	if _, native := m.Source.(*tidewireSource); !native || m.targetStream.Mirror.Standby {
		return
	}
	for _, s := range streamsettings.All {
		unfollowed := s.Key == "id_window" || s.Key == "max_publish_rate"
		if unfollowed && s.Get(m.sourceStream.Settings) != s.Get(m.targetStream) {
			m.note(s.Key, "the stream has another %s at the source, and the target does not follow it: compare both", s.Key)
		}
	}
}

// releaseSubjects makes the target give up the subjects that its source no longer has. Otherwise two standby
// streams could each wait for a subject of the other. A stream needs at least one subject, so if none would remain,
// it tries the source's current and former subjects one by one. If all are taken, nothing changes.
func (m *Mirror) releaseSubjects(ctx context.Context) {
	has := m.targetStream.Subjects
	wants := m.sourceStream.Settings
	droppedBySource := func(f string) bool { return !slices.Contains(wants.Subjects, f) }
	choices := [][]string{slices.DeleteFunc(slices.Clone(has), droppedBySource)}
	if len(choices[0]) == 0 {
		atTargetAlready := func(f string) bool { return slices.Contains(has, f) }
		candidates := slices.DeleteFunc(slices.Concat(wants.Subjects, wants.FormerSubjects), atTargetAlready)
		choices = slices.Collect(slices.Chunk(candidates, 1))
	}
	for _, subjects := range choices {
		if slices.Equal(subjects, has) || m.change(ctx, &adminv1.Stream{Subjects: subjects}, "subjects") == nil {
			return
		}
	}
}

// followSettings copies the source's settings to a standby stream, except for those that are local to each cluster.
func (m *Mirror) followSettings(ctx context.Context) error {
	has := m.targetStream
	want := standbySettings(m.sourceStream.Settings)
	if has.Sealed {
		// Sealing cannot be undone, so keep the target sealed, with the retention that it has.
		want.Sealed = true
		want.Retention = has.Retention
	}
	var paths []string
	for _, s := range streamsettings.All {
		if !s.Local && s.Get(want) != s.Get(has) {
			paths = append(paths, s.Mask())
		}
	}
	sameKafka := slices.Equal(has.KafkaSettings, want.KafkaSettings) && has.KafkaCompactDelete == want.KafkaCompactDelete
	if !sameKafka || want.NatsSettings != has.NatsSettings || want.KeepLatest != has.KeepLatest {
		paths = append(paths, "protocol_settings")
	}
	if has.Mirror.Generation != m.sourceStream.generation {
		want.Mirror = proto.CloneOf(has.Mirror)
		paths = append(paths, "mirror")
		want.Mirror.Generation = m.sourceStream.generation
	}
	if len(paths) == 0 {
		return nil
	}
	return m.change(ctx, want, paths...)
}
