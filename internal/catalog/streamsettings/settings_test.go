package streamsettings

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// notSettings are the fields of a stream that name it, or that the node, a restore or a mirror sets.
var notSettings = []protoreflect.Name{"name", "id", "subjects", "former_subjects", "etag", "create_time", "delete_time",
	"purge_time", "partition_states", "deleted_bytes", "deleted_archived_bytes", "keeps_when_full", "removes_finished",
	"nats_settings", "kafka_compact_delete", "kafka_settings", "restoring", "restore_lineage", "mirror", "read_only", "fork", "autopilot_publish_rate"}

func TestTableHasEveryField(t *testing.T) {
	st := new(adminv1.Stream)
	for _, s := range All {
		before := s.Get(st)
		if s.Set(st, 1); before != 0 || s.Get(st) != 1 {
			t.Errorf("%s changes from %d to %d, want from 0 to 1", s.Key, before, s.Get(st))
		}
	}
	var check func(m protoreflect.Message)
	check = func(m protoreflect.Message) {
		for i := range m.Descriptor().Fields().Len() {
			switch f := m.Descriptor().Fields().Get(i); {
			case slices.Contains(notSettings, f.Name()):
			case !m.Has(f):
				t.Errorf("%s is not in the table: add it to All, or to notSettings", f.FullName())
			case f.Message() != nil && f.Message().ParentFile() == f.ParentFile():
				check(m.Get(f).Message())
			}
		}
	}
	check(st.ProtoReflect())
}
