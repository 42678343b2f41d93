package api

import (
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// SettingsOf converts a stream to its message of the admin API, with only its name, its subjects and the settings of
// package streamsettings.
func SettingsOf(st *catalog.Stream) *adminv1.Stream {
	p := &adminv1.Stream{
		Name:           st.Name,
		Subjects:       st.Subjects,
		Partitions:     uint32(len(st.Partitions)),
		Replicas:       uint32(st.Replicas),
		Retention:      &adminv1.Retention{MaxBytes: st.Retention.MaxBytes, MaxRecords: st.Retention.MaxRecords},
		KeepLatest:     st.KeepLatest,
		Sealed:         st.Sealed,
		MaxRecordBytes: uint32(st.RecordLimit),
		MaxPublishRate: st.RateLimit,
	}
	if age := st.Retention.MaxAge; age != 0 {
		p.Retention.MaxAge = durationpb.New(age)
	}
	if st.IDWindow != 0 {
		p.IdWindow = durationpb.New(st.IDWindow)
	}
	if t := st.Tiering; t != nil {
		p.Tiering = &adminv1.Tiering{LocalBytes: t.Bytes}
		if t.After > 0 {
			p.Tiering.After = durationpb.New(t.Age())
		}
	}
	return p
}
