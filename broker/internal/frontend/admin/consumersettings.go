package admin

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// CreateConsumer implements adminv1.ConsumerAdminServiceServer.
func (s *Server) CreateConsumer(
	ctx context.Context, r *adminv1.CreateConsumerRequest,
) (*adminv1.CreateConsumerResponse, error) {
	if err := wire.ValidConsumerName(r.Consumer); err != nil {
		return nil, badField("consumer", "%v", err)
	}
	kinds := map[string]wire.ConsumerKind{"positions": wire.KindPositions, "queue": wire.KindQueue}
	kind, known := kinds[r.Kind]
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
		err = s.checkFormat(&q.Config)
	}
	if err == nil {
		err = s.engineFor(ctx).DeclareConsumer(ctx, streams, q, scope.ToCreate)
	}
	if err != nil {
		return nil, err
	}
	return new(adminv1.CreateConsumerResponse), nil
}

// UpdateConsumer implements adminv1.ConsumerAdminServiceServer.
func (s *Server) UpdateConsumer(
	ctx context.Context, r *adminv1.UpdateConsumerRequest,
) (*adminv1.UpdateConsumerResponse, error) {
	n, err := s.findOne(ctx, r.Consumer, r.Stream)
	if err != nil {
		return nil, err
	}
	q, err := consumerUpdate(r, n)
	if err == nil {
		err = s.checkFormat(&q.Config)
	}
	newFilters := slices.Contains(pathsOf(r), "filters")
	switch {
	case err != nil:
	case n.hasKafkaMembers():
		err = errGroupInUse(r.Consumer)
	case len(n.defined) == 0:
		err = s.updateLocal(ctx, q, n.states, newFilters)
	default:
		err = s.updateDefined(ctx, q, n, newFilters)
	}
	if err != nil {
		return nil, err
	}
	return new(adminv1.UpdateConsumerResponse), nil
}

// checkFormat returns an error if the cluster's data format cannot store the settings.
func (s *Server) checkFormat(c *wire.ConsumerConfig) error {
	if !c.DiscardFailed {
		return nil
	}
	return s.consumers.RequireFailedJobs("the setting discard_failed")
}

// updateDefined changes the settings of a consumer that the catalog defines. New filters must match at least one of the
// streams that the consumer reads now, if it reads any.
func (s *Server) updateDefined(ctx context.Context, q *wire.Consume, n *consumerSet, newFilters bool) error {
	q.ID = n.defined[0].ID
	if !newFilters {
		q.Config.Filters = nil
		return s.engineFor(ctx).DeclareConsumer(ctx, nil, q, scope.ToUpdate)
	}
	streams, err := s.streamsFor(ctx, q)
	if err != nil {
		return err
	}
	reads := func(st *catalog.Stream) bool { return n.definedIn(st) != nil }
	if !slices.ContainsFunc(streams, reads) && slices.ContainsFunc(s.state().Living(), reads) {
		return errFiltersMatchOtherStreams
	}
	return s.engineFor(ctx).DeclareConsumer(ctx, streams, q, scope.ToUpdate)
}

var errFiltersMatchOtherStreams = badField("settings.filters",
	"match none of the streams that the consumer reads: create another consumer")

// keepAll has the bits of all settings. An update clears the bits of the settings that it changes.
var keepAll = new(wire.ConsumerConfig).Unset() | wire.SettingDiscardFailed

// settingBits maps each valid path of an update mask to the bit of its setting.
var settingBits = map[string]wire.SettingBits{
	"filters":        0,
	"ack_wait":       wire.SettingAckWait,
	"backoff":        wire.SettingBackoff,
	"max_deliveries": wire.SettingMaxDeliveries,
	"dead_letter":    wire.SettingDeadLetter,
	"discard_failed": wire.SettingDiscardFailed,
	"expire":         wire.SettingExpire,
}

// pathsOf returns the fields that an update changes.
func pathsOf(r *adminv1.UpdateConsumerRequest) (paths []string) {
	paths = r.UpdateMask.GetPaths()
	if len(paths) == 0 {
		for f := range r.Settings.ProtoReflect().Range {
			paths = append(paths, string(f.Name()))
		}
	}
	return paths
}

// consumerUpdate converts an update request to the declaration that the leaders apply.
func consumerUpdate(r *adminv1.UpdateConsumerRequest, n *consumerSet) (q *wire.Consume, err error) {
	current := n.config()
	paths := pathsOf(r)
	given := new(adminv1.ConsumerSettings) // the settings that the mask names
	for f, v := range r.Settings.ProtoReflect().Range {
		if slices.Contains(paths, string(f.Name())) {
			given.ProtoReflect().Set(f, v)
		}
	}
	q = &wire.Consume{Consumer: r.Consumer, Keep: keepAll, Start: wire.Start{From: wire.FromFirst}}
	for _, path := range paths {
		bit, known := settingBits[path]
		q.Keep &^= bit
		if !known {
			return nil, badField("update_mask", "%.64q is not a field of the settings", path)
		}
	}
	switch {
	case len(paths) == 0:
		return nil, badField("settings", "give at least one setting to change")
	case slices.Contains(paths, "filters"): // the request gives the filters
	case hasOtherFilters(n.local().states, current.Filters):
		return nil, badField("settings.filters",
			"the consumer has different filters in its partitions: give the right ones")
	default:
		given.Filters = current.Filters
	}
	q.Config, err = configOf(current.Kind, given)
	if !slices.Contains(paths, "filters") {
		q.Config.Filters = current.Filters // in the order in which its members give them
	}
	return q, err
}

func hasOtherFilters(found []api.ConsumerState, filters []string) bool {
	return slices.ContainsFunc(found, func(c api.ConsumerState) bool { return !slices.Equal(c.Config.Filters, filters) })
}

// configOf validates settings and converts them to a consumer's configuration. It sorts the filters, as the Go client
// does.
func configOf(kind wire.ConsumerKind, s *adminv1.ConsumerSettings) (c wire.ConsumerConfig, err error) {
	// check sets err for the first condition that fails.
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
	c = wire.ConsumerConfig{
		Kind:          kind,
		Filters:       slices.Compact(slices.Sorted(slices.Values(s.GetFilters()))),
		AckWait:       duration("ack_wait", s.GetAckWait()),
		MaxDeliveries: s.GetMaxDeliveries(),
		DeadLetter:    s.GetDeadLetter(),
		DiscardFailed: s.GetDiscardFailed(),
		Expire:        duration("expire", s.GetExpire()),
	}
	for _, delay := range s.GetBackoff() {
		c.Backoff = append(c.Backoff, duration("backoff", delay))
	}
	for _, field := range []string{"ack_wait", "max_deliveries", "backoff", "dead_letter"} {
		isUnset := c.Unset()&settingBits[field] != 0
		check(kind == wire.KindQueue || isUnset, field, "needs a queue, and this is a consumer group")
	}
	check(kind == wire.KindQueue || !c.DiscardFailed, "discard_failed", "needs a queue, and this is a consumer group")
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
func (s *Server) streamsFor(ctx context.Context, q *wire.Consume) ([]*catalog.Stream, error) {
	wants := &scope.Consumer{Reads: q.Config.Filters, DeadLetter: q.Config.DeadLetter}
	if err := scope.Authorize(s.rightsOf(calls.Caller(ctx)), q.Consumer, nil, wants); err != nil {
		return nil, err
	}
	if err := s.engine.ConfirmCatalog(ctx); err != nil {
		return nil, err
	}
	streams := s.state().Reached(wants.Reads)
	if len(streams) == 0 {
		return nil, &wire.Error{
			Code: wire.CodeUnknownStream,
			Message: fmt.Sprintf(
				"no stream captures the subjects %s: create the stream before its consumers", prose.SomeNames(wants.Reads)),
		}
	}
	return streams, nil
}
