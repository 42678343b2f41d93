package admin

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// This file converts a stream's role in mirroring between the catalog and the admin API. A stream can be a mirror of a
// stream in another cluster, a read-only source whose clients move away, or a fork that continues a source.

// describeRole fills in the mirror, read-only and fork fields of a stream's message.
func describeRole(state *catalog.State, st *catalog.Stream, to *adminv1.Stream) {
	if r := st.ReadOnly; r != nil {
		to.ReadOnly = &adminv1.ReadOnly{MovesTo: r.MovesTo, Draining: r.Drains}
	}
	if f := st.Fork; f != nil {
		to.Fork = &adminv1.Fork{Origin: f.Origin, Generation: f.Generation, EndOffsets: f.Ends, Deletions: f.Deletions}
	}
	m := st.Mirror
	if m == nil {
		return
	}
	to.Mirror = &adminv1.Mirror{
		Source:     m.Source,
		Origin:     cmp.Or(streamnotes.Origin.In(st.Notes), m.Origin),
		Settings:   m.Settings,
		Oversize:   streamnotes.Oversize.In(st.Notes),
		Standby:    m.Standby,
		Generation: m.Generation,
	}
	if r, ok := state.MirrorReport(st); ok {
		to.Mirror.ReportTime = timestamppb.New(time.UnixMilli(r.Heard))
		to.Mirror.Problem = r.Problem
		if r.Complete != 0 {
			to.Mirror.CompleteTime = timestamppb.New(time.UnixMilli(r.Complete))
		}
	}
}

// mirrorOf converts the mirror settings of a request, which may be nil.
func mirrorOf(m *adminv1.Mirror) *catalog.Mirror {
	if m == nil {
		return nil
	}
	return &catalog.Mirror{
		Source:     m.Source,
		Origin:     m.Origin,
		Settings:   m.Settings,
		Standby:    m.Standby,
		Generation: m.Generation,
	}
}

// copiedNotes returns the notes that a restored stream or a mirror gets from the description of its source.
func copiedNotes(in *adminv1.Stream) (catalog.Notes, error) {
	notes, err := jsapi.RestoredNotes(in.NatsSettings)
	if err != nil {
		return nil, badField("stream.nats_settings", "%v", err)
	}
	notes, err = streamnotes.Import(in, notes)
	if err != nil {
		return nil, badField("stream.kafka_settings", "%v", err)
	}
	return notes, nil
}

// updateRole applies one of the update mask paths "read_only", "mirror" and "protocol_settings" to update.
func updateRole(state *catalog.State, in *adminv1.Stream, path string, update *catalog.StreamUpdate) error {
	switch st := state.Stream(in.Name); {
	case path == "read_only" && in.ReadOnly == nil:
		update.Writable = true
	case path == "read_only" && in.ReadOnly.MovesTo == "":
		return badField("stream.read_only.moves_to", "is empty: tell the clients where the stream moves")
	case path == "read_only":
		update.ReadOnly = &catalog.ReadOnly{MovesTo: in.ReadOnly.MovesTo, Drains: in.ReadOnly.Draining}
	case path == "mirror" && !in.Mirror.GetStandby():
		return badField("update_mask", "mirror cannot be changed, except to that of a standby stream")
	case path == "mirror":
		update.Standby = mirrorOf(in.Mirror)
		update.Notes = streamnotes.Origin.Set(update.Notes, "")
	case st == nil: // from here on, path is "protocol_settings"
		return missingStreamError(state, in.Name, 0)
	case !st.Standby() || in.Etag == "":
		return badField("update_mask", "protocol_settings is only for a standby stream, and needs its etag")
	default:
		notes, err := copiedNotes(in)
		notes = streamnotes.Replacing(st, notes)
		maps.Copy(notes, update.Notes)
		update.Notes = notes
		return err
	}
	return nil
}

// checkRole refuses an update that changes more than one role. It also adapts the update if a standby stream follows a
// source that has turned off compaction. st may be nil.
func checkRole(st *catalog.Stream, paths []string, update *catalog.StreamUpdate) error {
	roles := slices.DeleteFunc(slices.Clone(paths), func(p string) bool {
		return p != "read_only" && p != "mirror" && p != "restoring"
	})
	if len(slices.Compact(roles)) > 1 {
		return badField("update_mask", "names more than one of read_only, mirror and restoring")
	}
	// A NATS client can turn off compaction at the source.
	followsSource := slices.Contains(paths, "protocol_settings")
	if followsSource && update.KeepLatest != nil && *update.KeepLatest == 0 {
		update.KeepLatest = nil
		update.Uncompact = st.KeepLatest > 0 && len(st.Partitions) == 1
	}
	return nil
}
