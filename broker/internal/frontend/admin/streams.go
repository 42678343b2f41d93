package admin

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// nameOf is the name of the stream that a request is about, or "".
func nameOf(request any) string {
	switch r := request.(type) {
	case interface{ GetName() string }:
		return r.GetName()
	case interface{ GetStream() *adminv1.Stream }:
		return r.GetStream().GetName()
	case interface{ GetStream() string }:
		return r.GetStream()
	}
	return ""
}

// toProto converts a stream to its message. If partitions is true, the message includes the states of the partitions,
// or the size of a deleted stream.
func (s *Server) toProto(st *catalog.Stream, partitions bool) *adminv1.Stream {
	return s.describeStream(st, partitions, s.partitionsOf([]*catalog.Stream{st}, partitions)[st.ID])
}

// partitionsOf returns the partitions of the streams that are not deleted, if they are wanted.
func (s *Server) partitionsOf(streams []*catalog.Stream, wanted bool) map[uint64][]api.Partition {
	if !wanted {
		return nil
	}
	return s.engine.PartitionsOf(slices.DeleteFunc(slices.Clone(streams), func(st *catalog.Stream) bool {
		return st.Deleted != 0
	}))
}

// describeStream converts a stream to its message, as toProto does, but takes the partition states from the caller.
func (s *Server) describeStream(st *catalog.Stream, partitions bool, states []api.Partition) *adminv1.Stream {
	p := api.SettingsOf(st)
	p.Id = st.ID
	p.Etag = st.ETag()
	p.CreateTime = timestamppb.New(time.UnixMilli(st.Created))
	p.Restoring = st.Restoring
	p.FormerSubjects = st.Former
	p.AutopilotPublishRate = s.state().Throttle(st.ID).Rate
	describeRole(s.state(), st, p)
	p.KeepsWhenFull = streamrules.RulesOf(st).KeepsWhenFull()
	streamnotes.Export(st, p)
	if rules := streamrules.RulesOf(st); rules.Consumed() {
		p.RemovesFinished = rules.Policy
	}
	if st.Deleted != 0 {
		at := time.UnixMilli(st.Deleted)
		p.DeleteTime = timestamppb.New(at)
		p.PurgeTime = timestamppb.New(at.Add(s.env.Config().DeleteGrace))
	}
	if partitions && st.Deleted != 0 {
		p.DeletedBytes = s.engine.DeletedBytes(st)
		if st.Tiering != nil {
			for _, size := range s.engine.ArchivedBytes(st) {
				p.DeletedArchivedBytes += size
			}
		}
	}
	if partitions && st.Deleted == 0 {
		for i, info := range states {
			p.PartitionStates = append(p.PartitionStates, &adminv1.Partition{
				Number:         uint32(i),
				Leader:         info.Leader,
				Epoch:          info.Epoch,
				SkippedOffsets: info.Skipped,
				StartOffset:    info.Start,
				HighWatermark:  info.HighWatermark,
				Bytes:          info.Bytes,
				RecordsExact:   info.Gapless,
			})
		}
		for i, state := range p.PartitionStates[:min(len(p.PartitionStates), len(st.Partitions))] {
			for _, r := range st.Partitions[i].Skipped() {
				state.SkippedRanges = append(state.SkippedRanges,
					&adminv1.OffsetRange{StartOffset: r.Start, EndOffset: r.End})
			}
		}
		if st.Tiering != nil {
			for i, size := range s.engine.ArchivedBytes(st) {
				p.PartitionStates[i].ArchivedBytes = size
			}
		}
	}
	return p
}

// tieringFromProto validates and converts the settings of tiered storage, which may be nil.
func tieringFromProto(t *adminv1.Tiering) (*catalog.Tiering, error) {
	if t == nil {
		return nil, nil
	}
	after := t.GetAfter().AsDuration()
	invalid := t.After != nil && t.After.CheckValid() != nil
	if invalid || after < 0 || after%time.Millisecond != 0 {
		return nil, badField("stream.tiering.after", "%s is negative, or not a whole number of milliseconds", after)
	}
	return &catalog.Tiering{After: after.Milliseconds(), Bytes: t.LocalBytes}, nil
}

// retentionFromProto validates and converts the retention limits.
func retentionFromProto(r *adminv1.Retention) (wire.Retention, error) {
	out := wire.Retention{MaxBytes: r.GetMaxBytes(), MaxRecords: r.GetMaxRecords()}
	if d := r.GetMaxAge(); d != nil {
		if err := d.CheckValid(); err != nil {
			return out, badField("stream.retention.max_age", "%v", err)
		}
		out.MaxAge = d.AsDuration()
		if out.MaxAge < 0 || out.MaxAge%time.Millisecond != 0 {
			return out, badField("stream.retention.max_age",
				"%s is negative, or not a whole number of milliseconds", out.MaxAge)
		}
	}
	return out, nil
}

// changeRequest is a request that changes a stream.
type changeRequest interface {
	proto.Message
	GetRequestId() string
	GetValidateOnly() bool
}

// changeOnce makes a change by calling do. If the same request was made before, with the same request ID, it returns
// the earlier result instead.
func (s *Server) changeOnce(
	r changeRequest, do func(options []catalog.Option) (*catalog.Stream, error),
) (*adminv1.Stream, error) {
	var options []catalog.Option
	if id := r.GetRequestId(); id != "" && !r.GetValidateOnly() {
		if len(id) > catalog.MaxRequestID {
			return nil, badField("request_id", "%d bytes, limit %d: a UUID has 36", len(id), catalog.MaxRequestID)
		}
		digest, err := digestOf(r)
		if err != nil {
			return nil, err
		}
		if st, found, err := s.engine.Replay(id, digest); err != nil {
			return nil, err
		} else if found {
			return s.toProto(st, withoutPartitions), nil
		}
		options = append(options, catalog.WithRequest(id, digest))
	}
	if e, ok := r.(interface{ GetEtag() string }); ok {
		options = append(options, catalog.WithETag(e.GetEtag()))
	}
	st, err := do(options)
	if err != nil {
		return nil, err
	}
	return s.toProto(st, withoutPartitions), nil
}

// digestOf returns a hash of a request. It shows whether a request ID is reused for another request.
func digestOf(r proto.Message) (string, error) {
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(r)
	if err != nil {
		return "", err
	}
	h := sha256.New()
	fmt.Fprintf(h, "%s\n", r.ProtoReflect().Descriptor().FullName())
	h.Write(b)
	return hex.EncodeToString(h.Sum(nil)[:16]), nil
}

// CreateStream implements adminv1.StreamServiceServer.
func (s *Server) CreateStream(ctx context.Context, r *adminv1.CreateStreamRequest) (*adminv1.CreateStreamResponse, error) {
	in := r.GetStream()
	if in == nil {
		return nil, badField("stream", "is missing")
	}
	retention, err := retentionFromProto(in.GetRetention())
	if err != nil {
		return nil, err
	}
	if in.Replicas > 255 {
		return nil, badField("stream.replicas", "%d, limit 255", in.Replicas)
	}
	if in.Sealed {
		return nil, badField("stream.sealed", "is true: create the stream, fill it, and then seal it with an update")
	}
	tiering, err := tieringFromProto(in.Tiering)
	if err != nil {
		return nil, err
	}
	spec := catalog.StreamSpec{
		Tiering:    tiering,
		Name:       in.Name,
		Subjects:   in.Subjects,
		Partitions: in.Partitions,
		Replicas:   uint8(in.Replicas),
		Retention:  retention,
		KeepLatest: in.KeepLatest,
		Restoring:  in.Restoring,
	}
	spec.IDWindow = in.IdWindow.AsDuration()
	spec.RecordLimit = wire.RecordLimit(in.MaxRecordBytes)
	spec.RateLimit = in.MaxPublishRate
	spec.Mirror = mirrorOf(in.Mirror)
	if in.Restoring || in.Mirror != nil {
		spec.ID = in.Id
		spec.Former = in.FormerSubjects
		spec.Notes, err = copiedNotes(in)
		if err != nil {
			return nil, err
		}
	}
	if r.JetstreamConfig != "" {
		if in.Mirror == nil {
			return nil, badField("jetstream_config", "is only for a mirror")
		}
		if err := jsapi.Adopt(&spec, r.JetstreamConfig); err != nil {
			return nil, badField("jetstream_config", "%v", err)
		}
	}
	st, err := s.changeOnce(r, func(options []catalog.Option) (*catalog.Stream, error) {
		return s.engineFor(ctx).CreateStream(ctx, spec, r.ValidateOnly, options...)
	})
	if err != nil {
		return nil, err
	}
	if r.ValidateOnly {
		st.Id = 0
		st.Etag = ""
	}
	return &adminv1.CreateStreamResponse{Stream: st}, nil
}

// GetStream implements adminv1.StreamServiceServer.
func (s *Server) GetStream(ctx context.Context, r *adminv1.GetStreamRequest) (*adminv1.GetStreamResponse, error) {
	state := s.state()
	var st *catalog.Stream
	switch {
	case r.Name == "" && r.Id == 0:
		return nil, badField("name", "is missing")
	case r.Id == 0:
		st = state.Stream(r.Name)
	default:
		st = state.Streams[r.Id]
		if st != nil && r.Name != "" && st.Name != r.Name {
			return nil, badField("name", "stream #%d is %q, not %q", r.Id, st.Name, r.Name)
		}
	}
	if st == nil {
		return nil, missingStreamError(state, r.Name, r.Id)
	}
	out := s.toProto(st, withPartitions)
	s.addReplicas(ctx, st, out.PartitionStates)
	return &adminv1.GetStreamResponse{Stream: out}, nil
}

// missingStreamError returns the error for a stream that does not exist. It names a deleted stream with that name, if
// there is one.
func missingStreamError(state *catalog.State, name string, id uint64) error {
	if id != 0 {
		return catalog.UnknownStream(fmt.Sprintf("#%d", id), "does not exist: it may have been purged")
	}
	if d := state.DeletedStreams(name); len(d) > 0 {
		return catalog.UnknownStream(name,
			fmt.Sprintf("does not exist, but a deleted one of that name does (#%d): undelete it, or give its id", d[0].ID))
	}
	return catalog.UnknownStream(name, "does not exist: create it, or see the list of streams")
}

// UpdateStream implements adminv1.StreamServiceServer.
func (s *Server) UpdateStream(ctx context.Context, r *adminv1.UpdateStreamRequest) (*adminv1.UpdateStreamResponse, error) {
	in := r.GetStream()
	if in.GetName() == "" {
		return nil, badField("stream.name", "is missing: it says which stream to change")
	}
	retention, err := retentionFromProto(in.Retention)
	if err != nil {
		return nil, err
	}
	tiers, err := tieringFromProto(in.Tiering)
	if err != nil {
		return nil, err
	}
	paths := r.GetUpdateMask().GetPaths()
	if len(paths) == 0 {
		paths = pathsOfSetFields(in)
	}
	if len(paths) == 0 {
		return nil, badField("update_mask", "names nothing, and stream has nothing set that can be changed")
	}
	var mergeRetention bool // the mask names single fields of retention, so its other fields stay as they are
	var update catalog.StreamUpdate
	for _, path := range paths {
		switch path {
		case "subjects":
			if len(in.Subjects) == 0 {
				return nil, badField("stream.subjects", "is empty: name all that the stream is to capture")
			}
			update.Subjects = in.Subjects
			update.RemoveSubjects = r.GetRemoveSubjects()
		case "retention":
			update.Retention = &retention
		case "retention.max_age", "retention.max_bytes", "retention.max_records":
			mergeRetention = true
		case "keep_latest":
			update.KeepLatest = &in.KeepLatest
		case "id_window":
			update.IDWindow = new(in.IdWindow.AsDuration())
		case "max_record_bytes":
			update.RecordLimit = new(wire.RecordLimit(in.MaxRecordBytes))
		case "max_publish_rate":
			update.RateLimit = &in.MaxPublishRate
		case "tiering":
			update.Tiering = tiers
			if tiers == nil {
				update.Tiering = &catalog.Tiering{} // no further segments move to object storage
			}
		case "partitions":
			if in.Partitions == 0 {
				return nil, badField("stream.partitions", "is 0: a stream has at least one partition")
			}
			update.Partitions = &in.Partitions
		case "replicas":
			if in.Replicas == 0 || in.Replicas > 255 {
				return nil, badField("stream.replicas", "%d is not 1 to 255", in.Replicas)
			}
			replicas := uint8(in.Replicas)
			update.Replicas = &replicas
		case "restoring":
			if in.Restoring {
				return nil, badField("stream.restoring", "is true: only a new stream can be restored")
			}
			update.Restored = true
		case "former_subjects":
			update.Former = in.FormerSubjects
		case "mirror.origin":
			if in.Mirror.GetOrigin() == "" {
				return nil, badField("stream.mirror.origin", "is empty")
			}
			update.Notes = streamnotes.Origin.Set(update.Notes, in.Mirror.Origin)
		case "mirror.oversize":
			update.Notes = streamnotes.Oversize.Set(update.Notes, in.Mirror.GetOversize())
		case "read_only", "mirror", "protocol_settings":
			if err := updateRole(s.state(), in, path, &update); err != nil {
				return nil, err
			}
		case "sealed":
			if !in.Sealed {
				return nil, badField("stream.sealed", "is false: a seal cannot be undone")
			}
			update.Seal = true
		case "*":
			return nil, badField("update_mask",
				"* is not served: name subjects, replicas, partitions, retention, or fields of it")
		case "name", "id", "create_time", "delete_time", "purge_time", "etag", "partition_states", "deleted_bytes",
			"fork", "autopilot_publish_rate":
			return nil, badField("update_mask", "%s cannot be changed", path)
		default:
			return nil, badField("update_mask", "%q is no field of a stream", path)
		}
	}
	if err := checkRole(s.state().Stream(in.Name), paths, &update); err != nil {
		return nil, err
	}
	if mergeRetention && update.Retention != nil {
		return nil, badField("update_mask", "names retention and fields of it")
	}
	var plannedMoves []catalog.Move
	st, err := s.changeOnce(&updateRequest{r}, func(options []catalog.Option) (*catalog.Stream, error) {
		if r.ValidateOnly {
			options = append(options, catalog.Foresee(&plannedMoves))
		}
		if mergeRetention {
			old := s.state().Stream(in.Name)
			if old == nil {
				return nil, missingStreamError(s.state(), in.Name, 0)
			}
			merged := old.Retention
			for _, path := range paths {
				switch path {
				case "retention.max_age":
					merged.MaxAge = retention.MaxAge
				case "retention.max_bytes":
					merged.MaxBytes = retention.MaxBytes
				case "retention.max_records":
					merged.MaxRecords = retention.MaxRecords
				}
			}
			update.Retention = &merged
			if in.Etag == "" { // the change is refused if the stream has changed since
				options = append(options, catalog.WithETag(old.ETag()))
			}
		}
		return s.engineFor(ctx).UpdateStream(ctx, in.Name, update, r.ValidateOnly, options...)
	})
	if err != nil {
		return nil, err
	}
	out := &adminv1.UpdateStreamResponse{Stream: st}
	if update.Replicas != nil || update.Partitions != nil { // report how much the change has to copy
		state := s.state()
		if !r.ValidateOnly {
			plannedMoves = state.Ahead()
		}
		_, work := s.placer.Moves(ctx, movesOfStream(state.Stream(in.Name), plannedMoves), 0)
		work.Leaderships = 0
		out.Work = workToProto(work)
	}
	if old := s.state().Stream(in.Name); r.ValidateOnly && old != nil && int(st.Partitions) > len(old.Partitions) {
		out.UnfinishedWork = s.unfinishedWork(ctx, old)
	}
	return out, nil
}

// pathsOfSetFields returns the update mask of a request that has none: the changeable fields that are set.
func pathsOfSetFields(in *adminv1.Stream) (paths []string) {
	if len(in.Subjects) > 0 {
		paths = append(paths, "subjects")
	}
	if in.Retention != nil {
		paths = append(paths, "retention")
	}
	if in.KeepLatest != 0 {
		paths = append(paths, "keep_latest")
	}
	if in.IdWindow != nil {
		paths = append(paths, "id_window")
	}
	if in.MaxRecordBytes != 0 {
		paths = append(paths, "max_record_bytes")
	}
	if in.MaxPublishRate != 0 {
		paths = append(paths, "max_publish_rate")
	}
	if in.Tiering != nil {
		paths = append(paths, "tiering")
	}
	if in.Partitions != 0 {
		paths = append(paths, "partitions")
	}
	if in.Replicas != 0 {
		paths = append(paths, "replicas")
	}
	return paths
}

// updateRequest gives an UpdateStreamRequest the GetEtag method that changeOnce looks for.
type updateRequest struct{ *adminv1.UpdateStreamRequest }

func (u *updateRequest) GetEtag() string { return u.GetStream().GetEtag() }

// DeleteStream implements adminv1.StreamServiceServer.
func (s *Server) DeleteStream(ctx context.Context, r *adminv1.DeleteStreamRequest) (*adminv1.DeleteStreamResponse, error) {
	if r.Name == "" {
		return nil, badField("name", "is missing")
	}
	st, err := s.changeOnce(r, func(options []catalog.Option) (*catalog.Stream, error) {
		return s.engineFor(ctx).DeleteStream(ctx, r.Name, r.ValidateOnly, options...)
	})
	if err != nil {
		return nil, err
	}
	return &adminv1.DeleteStreamResponse{Stream: st}, nil
}

// resolveDeleted returns the ID of the stream that an undelete or a purge is about. mayBeLiving says that the
// request may also mean a stream that is not deleted.
func (s *Server) resolveDeleted(name string, id uint64, mayBeLiving bool) (uint64, error) {
	state := s.state()
	if id != 0 {
		if st := state.Streams[id]; st != nil && name != "" && st.Name != name {
			return 0, badField("name", "stream #%d is %q, not %q", id, st.Name, name)
		}
		return id, nil
	}
	if name == "" {
		return 0, badField("name", "is missing: give it, or an id")
	}
	found := state.DeletedStreams(name)
	alive := state.Stream(name)
	switch {
	case mayBeLiving && alive != nil && len(found) > 0:
		return 0, badField("id",
			"a living stream (#%d) and deleted ones are called %q: say which by its id", alive.ID, name)
	case len(found) > 1:
		return 0, badField("id",
			"%d deleted streams were called %q: say which by its id (the last is #%d)", len(found), name, found[0].ID)
	case len(found) == 1:
		return found[0].ID, nil
	case alive != nil:
		return alive.ID, nil // the request is refused, or purges a living stream
	}
	return 0, catalog.UnknownStream(name, "does not exist, not among the deleted ones either: it may have been purged")
}

// UndeleteStream implements adminv1.StreamServiceServer.
func (s *Server) UndeleteStream(
	ctx context.Context, r *adminv1.UndeleteStreamRequest,
) (*adminv1.UndeleteStreamResponse, error) {
	st, err := s.changeOnce(r, func(options []catalog.Option) (*catalog.Stream, error) {
		const mayBeLiving = false
		id, err := s.resolveDeleted(r.Name, r.Id, mayBeLiving)
		if err != nil {
			return nil, err
		}
		return s.engineFor(ctx).UndeleteStream(ctx, id, r.ValidateOnly, options...)
	})
	if err != nil {
		return nil, err
	}
	return &adminv1.UndeleteStreamResponse{Stream: st}, nil
}

// PurgeStream implements adminv1.StreamServiceServer.
func (s *Server) PurgeStream(ctx context.Context, r *adminv1.PurgeStreamRequest) (*adminv1.PurgeStreamResponse, error) {
	st, err := s.changeOnce(r, func(options []catalog.Option) (*catalog.Stream, error) {
		id, err := s.resolveDeleted(r.Name, r.Id, r.Force)
		if err != nil {
			return nil, err
		}
		if r.Force {
			options = append(options, catalog.WithForce())
		}
		return s.engineFor(ctx).PurgeStream(ctx, id, r.ValidateOnly, options...)
	})
	if err != nil {
		return nil, err
	}
	return &adminv1.PurgeStreamResponse{Stream: st}, nil
}

// Limits of a page.
const (
	defaultPage       = 100
	maxPage           = 1000
	maxPagePartitions = 10_000
	maxPageBytes      = 2 << 20 // of subjects and names: gRPC clients take 4 MiB by default
)

// ListStreams implements adminv1.StreamServiceServer.
func (s *Server) ListStreams(ctx context.Context, r *adminv1.ListStreamsRequest) (*adminv1.ListStreamsResponse, error) {
	size := int(r.PageSize)
	switch {
	case size < 0:
		return nil, badField("page_size", "%d is below 0", size)
	case size == 0:
		size = defaultPage
	}
	size = min(size, maxPage)
	after, err := parseToken(r)
	if err != nil {
		return nil, err
	}
	if r.Confirmed {
		if err := s.engine.ConfirmCatalog(ctx); err != nil {
			return nil, err
		}
	}
	var found []*catalog.Stream
	out := &adminv1.ListStreamsResponse{}
	state := s.state()
	sees := s.streamVisibility(ctx)
	for _, st := range state.Streams {
		switch {
		case st.Deleted != 0 && !r.ShowDeleted, !strings.HasPrefix(st.Name, r.NamePrefix):
		case !sees(st):
			out.Partial = r.Confirmed && r.NamePrefix == "" // with a prefix, the caller could guess names
		case after.before(st):
			found = append(found, st)
		}
	}
	if r.Confirmed && r.NamePrefix == "" && r.PageToken == "" {
		out.Unmirrored = make(map[string]string)
		for _, u := range s.viewerOf(ctx).unmirrored() {
			out.Unmirrored[u.Name] = u.Problem
		}
	}
	slices.SortFunc(found, byListOrder)
	// End the page at its size, or earlier if the response would get too large.
	partitions := 0
	bytes := 0
	for i, st := range found {
		bytes += len(st.Name) + len(jsapi.SavedSettings(st)) + 64
		for _, f := range st.AllSubjects() {
			bytes += len(f) + 4
		}
		if r.ShowPartitions {
			partitions += len(st.Partitions)
		}
		overLimit := partitions > maxPagePartitions || bytes > maxPageBytes
		if i == size || (i > 0 && overLimit) {
			out.NextPageToken = nextPageToken(r, found[i-1])
			found = found[:i]
			break
		}
	}
	states := s.partitionsOf(found, r.ShowPartitions)
	for _, st := range found {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		out.Streams = append(out.Streams, s.describeStream(st, r.ShowPartitions, states[st.ID]))
	}
	return out, nil
}
