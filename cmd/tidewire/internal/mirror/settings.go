package mirror

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/internal/catalog/streamsettings"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// standbySettings returns the settings that a standby stream needs to have the records of its source. It is sealed only
// at its promotion. Until then it has no retention, because that of a sealed source deletes nothing.
func standbySettings(source *adminv1.Stream) *adminv1.Stream {
	want := proto.CloneOf(source)
	if want.Sealed {
		want.Sealed = false
		want.Retention = nil
	}
	return want
}

// noteDifferences reports the settings that the mirror of one stream does not follow, and that digest lacks. They cannot
// join it, because existing mirrors have stored theirs. Only a Tidewire source has these settings.
func (m *Mirror) noteDifferences() {
	if _, native := m.Source.(*tidewireSource); !native || m.target.Mirror.Standby {
		return
	}
	for _, s := range streamsettings.All {
		unfollowed := s.Key == "id_window" || s.Key == "max_publish_rate"
		if unfollowed && s.Get(m.source.Settings) != s.Get(m.target) {
			m.note(s.Key, "the stream has another %s at the source, and the target does not follow it: compare both", s.Key)
		}
	}
}

// giveWay frees the subjects that the source has lost, because two standbys may wait for each other's. A stream needs a
// subject, so it may get one that the source has had in between. If none is free, the caller's error stays.
func (m *Mirror) giveWay(ctx context.Context) {
	has := m.target.Subjects
	wants := m.source.Settings
	choices := [][]string{slices.DeleteFunc(slices.Clone(has), func(f string) bool { return !slices.Contains(wants.Subjects, f) })}
	if len(choices[0]) == 0 {
		between := slices.DeleteFunc(slices.Concat(wants.Subjects, wants.FormerSubjects), func(f string) bool { return slices.Contains(has, f) })
		choices = slices.Collect(slices.Chunk(between, 1))
	}
	for _, subjects := range choices {
		if slices.Equal(subjects, has) || m.change(ctx, &adminv1.Stream{Subjects: subjects}, "subjects") == nil {
			return
		}
	}
}

// followSettings gives a standby stream all settings of its source, but for those that each cluster has for itself.
func (m *Mirror) followSettings(ctx context.Context) error {
	has, want := m.target, standbySettings(m.source.Settings)
	if has.Sealed {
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
	if has.Mirror.Generation != m.source.generation {
		want.Mirror = proto.CloneOf(has.Mirror)
		paths = append(paths, "mirror")
		want.Mirror.Generation = m.source.generation
	}
	if len(paths) == 0 {
		return nil
	}
	return m.change(ctx, want, paths...)
}
