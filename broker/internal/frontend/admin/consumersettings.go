package admin

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidewire/tidewire/broker/internal/api"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/scope"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/internal/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// CreateConsumer implements adminv1.ConsumerAdminServiceServer.
func (s *Server) CreateConsumer(ctx context.Context, r *adminv1.CreateConsumerRequest) (*adminv1.CreateConsumerResponse, error) {
	if err := wire.ValidConsumerName(r.Consumer); err != nil {
		return nil, badField("consumer", "%v", err)
	}
	kind, known := map[string]wire.ConsumerKind{"positions": wire.KindPositions, "queue": wire.KindQueue}[r.Kind]
	config, err := configOf(kind, r.Settings)
	q := &wire.Consume{Consumer: r.Consumer, Config: config, Keep: config.Unset(), Start: wire.Start{From: wire.FromFirst}}
	switch {
	case !known:
		return nil, badField("kind", `give "positions" for a consumer group, or "queue"`)
	case err != nil:
		return nil, err
	case r.FromTime != nil && (r.FromNext || !r.FromTime.IsValid()):
		return nil, badField("from_time", "must be a valid time, and excludes from_next")
	case r.FromTime != nil:
		q.Start = wire.Start{From: wire.FromTime, Value: uint64(max(0, r.FromTime.AsTime().UnixMilli()))}
	case r.FromNext:
		q.Start.From = wire.FromNext
	}
	streams, err := s.streamsFor(ctx, q)
	if err == nil {
		err = s.node.DeclareConsumer(ctx, streams, q, scope.ToCreate)
	}
	if err != nil {
		return nil, err
	}
	return new(adminv1.CreateConsumerResponse), nil
}

// UpdateConsumer implements adminv1.ConsumerAdminServiceServer.
func (s *Server) UpdateConsumer(ctx context.Context, r *adminv1.UpdateConsumerRequest) (*adminv1.UpdateConsumerResponse, error) {
	all, found, err := s.findOne(ctx, r.Consumer, r.Stream)
	if err != nil {
		return nil, err
	}
	q, err := consumerUpdate(r, found)
	if err != nil {
		return nil, err
	}
	if slices.ContainsFunc(found, func(c api.ConsumerState) bool { return c.Readers }) {
		return nil, errGroupInUse(r.Consumer)
	}
	if found, err = s.complete(ctx, found); err != nil { // a partition that lacks the consumer has no settings to keep
		return nil, err
	}
	streams := streamsWith(found)
	if slices.Contains(pathsOf(r), "filters") {
		streams, err = s.streamsAfter(ctx, all, q, streams)
	}
	if err == nil {
		err = s.node.DeclareConsumer(ctx, streams, q, scope.ToUpdate)
	}
	unmatched := slices.DeleteFunc(found, func(c api.ConsumerState) bool { return hasStream(streams, c.Stream) })
	if err == nil && len(unmatched) > 0 {
		_, err = changeAll(ctx, all, api.ConsumerChange{Name: r.Consumer, Remove: true}, unmatched)
	}
	if err != nil {
		return nil, err
	}
	return new(adminv1.UpdateConsumerResponse), nil
}

var keepAll = new(wire.ConsumerConfig).Unset()

// settingBits has the paths of an update mask.
var settingBits = map[string]wire.SettingBits{"filters": 0, "ack_wait": wire.SettingAckWait, "backoff": wire.SettingBackoff,
	"max_deliveries": wire.SettingMaxDeliveries, "dead_letter": wire.SettingDeadLetter, "expire": wire.SettingExpire}

// pathsOf returns the fields that an update changes.
func pathsOf(r *adminv1.UpdateConsumerRequest) (paths []string) {
	if paths = r.UpdateMask.GetPaths(); len(paths) == 0 {
		for f := range r.Settings.ProtoReflect().Range {
			paths = append(paths, string(f.Name()))
		}
	}
	return paths
}

// consumerUpdate returns what the leaders have to do for an update.
func consumerUpdate(r *adminv1.UpdateConsumerRequest, found []api.ConsumerState) (q *wire.Consume, err error) {
	has, paths := &found[0].Config, pathsOf(r)
	named := new(adminv1.ConsumerSettings)
	for f, v := range r.Settings.ProtoReflect().Range {
		if slices.Contains(paths, string(f.Name())) {
			named.ProtoReflect().Set(f, v)
		}
	}
	q = &wire.Consume{Consumer: r.Consumer, Keep: keepAll, Start: wire.Start{From: wire.FromFirst}}
	for _, path := range paths {
		bit, known := settingBits[path]
		if q.Keep &^= bit; !known {
			return nil, badField("update_mask", "%.64q is not a field of the settings", path)
		}
	}
	switch {
	case len(paths) == 0:
		return nil, badField("settings", "give at least one setting to change")
	case slices.Contains(paths, "filters"):
	case hasOtherFilters(found, has.Filters):
		return nil, badField("settings.filters", "the consumer has different filters in its partitions: give the right ones")
	default:
		named.Filters = has.Filters
	}
	if q.Config, err = configOf(has.Kind, named); !slices.Contains(paths, "filters") {
		q.Config.Filters = has.Filters // in the order in which its members give them
	}
	return q, err
}

func hasOtherFilters(found []api.ConsumerState, filters []string) bool {
	return slices.ContainsFunc(found, func(c api.ConsumerState) bool { return !slices.Equal(c.Config.Filters, filters) })
}

// configOf checks settings. It sorts the filters, as the Go client does.
func configOf(kind wire.ConsumerKind, s *adminv1.ConsumerSettings) (c wire.ConsumerConfig, err error) {
	check := func(ok bool, field, format string, args ...any) {
		if !ok && err == nil {
			err = badField("settings."+field, format, args...)
		}
	}
	duration := func(field string, pb *durationpb.Duration) time.Duration {
		d := pb.AsDuration()
		check(d >= 0 && d%time.Millisecond == 0 && d.Milliseconds() <= math.MaxUint32, field,
			"%v is not a whole number of milliseconds from 0 to 49 days", d)
		return d
	}
	c = wire.ConsumerConfig{Kind: kind, Filters: slices.Compact(slices.Sorted(slices.Values(s.GetFilters()))),
		AckWait: duration("ack_wait", s.GetAckWait()), MaxDeliveries: s.GetMaxDeliveries(), DeadLetter: s.GetDeadLetter(),
		Expire: duration("expire", s.GetExpire())}
	for _, delay := range s.GetBackoff() {
		c.Backoff = append(c.Backoff, duration("backoff", delay))
	}
	for _, field := range []string{"ack_wait", "max_deliveries", "backoff", "dead_letter"} {
		check(kind == wire.KindQueue || c.Unset()&settingBits[field] != 0, field, "needs a queue, and this is a consumer group")
	}
	check(len(c.Backoff) <= wire.MaxBackoff, "backoff", "has %d delays, limit %d", len(c.Backoff), wire.MaxBackoff)
	check(len(c.Filters) > 0 && len(c.Filters) <= wire.MaxStreamSubjects, "filters", "give 1 to %d", wire.MaxStreamSubjects)
	for _, f := range c.Filters {
		invalid := wire.ValidFilter(f)
		check(invalid == nil, "filters", "%v", invalid)
	}
	invalid := wire.ValidSubject(c.DeadLetter)
	check(invalid == nil || c.DeadLetter == "", "dead_letter", "%v", invalid)
	return c, err
}

// streamsFor returns the streams that the filters match, if the caller may have such a consumer.
func (s *Server) streamsFor(ctx context.Context, q *wire.Consume) ([]*cluster.Stream, error) {
	wants := &scope.Consumer{Reads: q.Config.Filters, DeadLetter: q.Config.DeadLetter}
	if err := scope.Authorize(s.rightsOf(calls.Caller(ctx)), q.Consumer, nil, wants); err != nil {
		return nil, err
	}
	if err := s.node.Confirm(ctx); err != nil {
		return nil, err
	}
	streams := slices.DeleteFunc(slices.Clone(s.node.State().Living()), func(st *cluster.Stream) bool { return !scope.Reaches(wants.Reads, st) })
	if len(streams) == 0 {
		return nil, &wire.Error{Code: wire.CodeUnknownStream, Message: fmt.Sprintf(
			"no stream captures the subjects %s: create the stream before its consumers", prose.SomeNames(wants.Reads))}
	}
	return streams, nil
}

// streamsAfter returns the streams of a consumer with new filters. Those that have it come first, because the others
// inherit its settings from them.
func (s *Server) streamsAfter(ctx context.Context, all Consumers, q *wire.Consume, before []*cluster.Stream) ([]*cluster.Stream, error) {
	matched, err := s.streamsFor(ctx, q)
	if err != nil {
		return nil, err
	}
	kept := slices.DeleteFunc(before, func(st *cluster.Stream) bool { return !hasStream(matched, st) })
	if len(kept) == 0 {
		return nil, badField("settings.filters", "match none of the streams that the consumer reads: create another consumer")
	}
	added := slices.DeleteFunc(matched, func(st *cluster.Stream) bool { return hasStream(kept, st) })
	others, silent := all.Consumers(ctx, q.Consumer)
	if i := slices.IndexFunc(others, func(c api.ConsumerState) bool { return hasStream(added, c.Stream) }); i >= 0 {
		return nil, &wire.Error{Code: wire.CodeConsumerExists, Message: fmt.Sprintf(
			"stream %q has another consumer %q, and the two would become one", others[i].Stream.Name, q.Consumer)}
	}
	return append(kept, added...), s.allAnswer(ctx, []api.ConsumerState{{Config: q.Config}}, silent)
}

// streamsWith returns the streams of sorted states.
func streamsWith(found []api.ConsumerState) (streams []*cluster.Stream) {
	for i := range found {
		streams = append(streams, found[i].Stream)
	}
	return slices.Compact(streams)
}

func hasStream(streams []*cluster.Stream, st *cluster.Stream) bool {
	return slices.ContainsFunc(streams, func(other *cluster.Stream) bool { return other.ID == st.ID })
}

// findOne is find for a change of exactly one consumer, all of whose partitions must answer. stream may be empty if only
// one consumer has the name.
func (s *Server) findOne(ctx context.Context, name, stream string) (Consumers, []api.ConsumerState, error) {
	if err := s.node.DeclaresConsumers(); err != nil {
		return nil, nil, err
	}
	all, found, silent, err := s.find(ctx, name, stream, toChange)
	if err != nil {
		return nil, nil, err
	}
	groups := slices.DeleteFunc(separate(found), func(g []api.ConsumerState) bool {
		return stream != "" && !slices.ContainsFunc(g, func(c api.ConsumerState) bool { return c.Stream.Name == stream })
	})
	switch streams := prose.SomeNames(merge(found, nil, false).Streams); {
	case len(groups) == 0:
		return nil, nil, badField("stream", "the consumer does not read this stream: it reads %s", streams)
	case len(groups) > 1:
		return nil, nil, badField("stream", "%d consumers have this name: choose one by a stream that it reads (%s)", len(groups), streams)
	}
	return all, groups[0], s.allAnswer(ctx, groups[0], silent)
}

// complete creates a consumer in the partitions of its streams that no member has joined yet. It fails if one of them has
// records, because only the members know where the consumer begins. complete returns the states of all partitions.
func (s *Server) complete(ctx context.Context, found []api.ConsumerState) (_ []api.ConsumerState, err error) {
	added := false
	for rest := found; len(rest) > 0; {
		first, n := &rest[0], 1
		for n < len(rest) && rest[n].Stream == first.Stream {
			n++
		}
		if rest = rest[n:]; n < len(first.Stream.Partitions) {
			q := &wire.Consume{Consumer: first.Name, Config: first.Config, Keep: keepAll, Start: wire.Start{From: wire.FromFirst}}
			err := s.node.DeclareConsumer(ctx, []*cluster.Stream{first.Stream}, q, scope.ToComplete)
			if errors.Is(err, &wire.Error{Code: wire.CodeUnsupported}) && len(merge(found, nil, false).Members) > 0 {
				err = &wire.Error{Code: wire.CodeNotLeader, Bits: wire.ErrorRetriable, RetryAfter: time.Second / 4, Message: fmt.Sprintf(
					"the members have not joined all partitions of stream %q yet: repeat the call", first.Stream.Name)}
			}
			if err != nil {
				return nil, err
			}
			added = true
		}
	}
	if added {
		_, found, err = s.findOne(ctx, found[0].Name, found[0].Stream.Name)
	}
	return found, err
}
