package admin

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/api"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/scope"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/internal/importnames"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// Consumers answers questions about the consumers in all partitions. Its methods are safe for concurrent use.
type Consumers interface {
	// Consumers returns the state of the consumer with this name in each partition that has it, or of all consumers if name is empty. silent are
	// the partitions that did not answer: they may have it too.
	Consumers(ctx context.Context, name string) (found []api.ConsumerState, silent []api.SilentPartition)
	// ChangeConsumer moves or removes a consumer. It returns the states before the change, of the partitions where it was made. err can
	// also say that some nodes do not answer.
	ChangeConsumer(ctx context.Context, change api.ConsumerChange) (changed []api.ConsumerState, err error)
	// Redrive publishes dead letters again.
	Redrive(ctx context.Context, r api.Redrive) (api.Redriven, error)
}

// merge makes one consumer of its states in all partitions.
func merge(states []api.ConsumerState, silent []api.SilentPartition, partitions bool) *adminv1.Consumer {
	first := &states[0]
	c := &adminv1.Consumer{Name: first.Name, Kind: "positions", Lag: new(adminv1.Lag), Partitions: uint32(len(states))}
	if first.Config.Kind == wire.KindQueue {
		c.Kind = "queue"
		c.Queue = &adminv1.QueueSettings{AckWait: durationpb.New(cmp.Or(first.Config.AckWait, defaultAckWait)), MaxDeliveries: first.Config.MaxDeliveries, DeadLetter: first.Config.DeadLetter}
		for _, wait := range first.Config.Backoff {
			c.Queue.Backoff = append(c.Queue.Backoff, durationpb.New(wait))
		}
	}
	if first.Config.Expire > 0 {
		c.Expire = durationpb.New(first.Config.Expire)
	}
	c.UnknownPartitions = uint32(len(silentFor(states, silent, nil)))
	members := make(map[string]struct{})
	for i := range states {
		st := &states[i]
		for _, m := range st.Members {
			members[m] = struct{}{}
		}
		c.SettingsDiffer = c.SettingsDiffer || c.Queue != nil && !sameSettings(&first.Config, &st.Config)
		for _, f := range st.Config.Filters { // programs may have used the same name for different streams
			if !slices.Contains(c.Filters, f) {
				c.Filters = append(c.Filters, f)
			}
		}
		lag := &adminv1.Lag{Records: st.Left, AtMost: st.AtMost, Bytes: st.Bytes}
		if !st.Counted {
			lag.Records = st.Unfinished()
			lag.AtMost = lag.Records > 0
		}
		if st.Oldest != 0 && lag.Records > 0 {
			lag.Oldest = timestamppb.New(time.UnixMilli(st.Oldest))
		}
		c.Lag.Records += lag.Records
		c.Lag.AtMost = c.Lag.AtMost || lag.AtMost
		c.Lag.Bytes += lag.Bytes
		if lag.Oldest != nil && (c.Lag.Oldest == nil || lag.Oldest.AsTime().Before(c.Lag.Oldest.AsTime())) {
			c.Lag.Oldest = lag.Oldest
		}
		c.Speed += st.Speed
		c.Lost += st.Lost
		c.Full = c.Full || st.Full
		if i == 0 || st.Stream.Name != states[i-1].Stream.Name { // the states are ordered by stream
			c.Streams = append(c.Streams, st.Stream.Name)
		}
		one := &adminv1.ConsumerPartition{Stream: st.Stream.Name, StreamId: st.Stream.ID, Partition: st.Partition,
			Position: st.Floor, FinishedAbove: st.Above, InFlight: st.InFlight, Waiting: st.Waiting, Owner: st.Owner,
			StartOffset: st.Start, HighWatermark: st.High, Lag: lag, Lost: st.Lost, Full: st.Full,
			Crowding: st.Crowding, LostAtLeast: st.LostAtLeast, Rejoining: st.Rejoining, Halted: st.Halted,
			MembersPaused: st.Stalled == api.MembersPaused, Speed: st.Speed}
		if st.Delayed > 0 {
			one.Delayed, one.NextDue = st.Delayed, timestamppb.New(time.UnixMilli(st.NextDue))
			if c.Delayed += st.Delayed; c.NextDue == nil || one.NextDue.AsTime().Before(c.NextDue.AsTime()) {
				c.NextDue = one.NextDue
			}
			one.LongestDelay = durationpb.New(time.Duration(st.LongestDelay) * time.Millisecond)
			c.LongestDelay = durationpb.New(max(c.LongestDelay.AsDuration(), one.LongestDelay.AsDuration()))
		}
		if st.OldestDelay > 0 {
			one.OldestDelay = durationpb.New(time.Duration(st.OldestDelay) * time.Millisecond)
		}
		if st.PausedUntil != 0 {
			one.PausedUntil = timestamppb.New(time.UnixMilli(st.PausedUntil))
			c.PausedUntil = one.PausedUntil
		}
		if st.SinceLost != nil {
			one.SinceLost = durationpb.New(*st.SinceLost)
		}
		if r := st.OldestRecord; r != nil && partitions {
			one.Oldest = &adminv1.UnfinishedRecord{Offset: r.Offset, Subject: r.Subject, Key: r.Key, Failures: r.Failures,
				LastError: strings.ToValidUTF8(r.LastError, "\uFFFD"), Rejected: r.Rejected}
		}
		if st.Stalled > 0 {
			one.Stalled = durationpb.New(st.Stalled)
		}
		if lag.Records > 0 {
			one.Idle, one.PositionIdle = durationpb.New(st.Idle), durationpb.New(st.PositionIdle)
			if c.MostIdle == nil || st.Idle > c.MostIdle.Idle.AsDuration() {
				c.MostIdle = one
			}
		}
		if partitions {
			c.PartitionStates = append(c.PartitionStates, one)
		}
	}
	c.Members = slices.Sorted(maps.Keys(members))
	return c
}

func sameSettings(a, b *wire.ConsumerConfig) bool {
	return cmp.Or(a.AckWait, defaultAckWait) == cmp.Or(b.AckWait, defaultAckWait) && a.MaxDeliveries == b.MaxDeliveries &&
		slices.Equal(a.Backoff, b.Backoff) && a.DeadLetter == b.DeadLetter && a.Expire == b.Expire
}

// separate splits the states of one name into those of consumers that have nothing else in common. Each group is sorted.
func separate(states []api.ConsumerState) (groups [][]api.ConsumerState) {
	for _, c := range states {
		same := func(other api.ConsumerState) bool {
			return c.Stream.ID == other.Stream.ID || scope.Reaches(c.Config.Filters, other.Stream) || scope.Reaches(other.Config.Filters, c.Stream)
		}
		var joined []api.ConsumerState
		groups = slices.DeleteFunc(groups, func(g []api.ConsumerState) bool {
			if !slices.ContainsFunc(g, same) {
				return false
			}
			joined = append(g, joined...)
			return true
		})
		groups = append(groups, append(joined, c))
	}
	for _, g := range groups {
		slices.SortFunc(g, byPartition)
	}
	return groups
}

// silentFor names the silent partitions that a consumer reads. It does not name those that the caller may not see.
func silentFor(states []api.ConsumerState, silent []api.SilentPartition, sees func(*cluster.Stream) bool) (names []string) {
	for _, p := range silent {
		if !scope.Reaches(states[0].Config.Filters, p.Stream) {
			continue
		}
		name := "one of a stream that you may not see"
		if sees != nil && sees(p.Stream) {
			name = fmt.Sprintf("%s/%d", p.Stream.Name, p.Partition)
		}
		names = append(names, name)
	}
	return names
}

// defaultAckWait is the value that 0 stands for.
const defaultAckWait = 30 * time.Second

func byPartition(a, b api.ConsumerState) int {
	return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Stream.Name, b.Stream.Name), cmp.Compare(a.Partition, b.Partition))
}

// ListConsumers implements adminv1.ConsumerServiceServer. It leaves out what GetConsumer would refuse the caller.
func (s *Server) ListConsumers(ctx context.Context, r *adminv1.ListConsumersRequest) (*adminv1.ListConsumersResponse, error) {
	all, err := s.node.Consumers()
	if err != nil {
		return nil, err
	}
	after, err := base64.RawURLEncoding.DecodeString(r.PageToken)
	if err != nil {
		return nil, badField("page_token", "did not come from ListConsumers: begin without one")
	}
	unconfirmed := s.node.Confirm(ctx)
	found, silent := all.Consumers(ctx, "")
	var kafka map[string][]uint64
	if r.Separate {
		var unknown []api.SilentPartition
		if kafka, unknown = s.node.KafkaStreams(ctx); len(silent) == 0 {
			silent = unknown
		}
	}
	sees := s.sees(ctx)
	found = slices.DeleteFunc(found, func(c api.ConsumerState) bool {
		return c.Name <= string(after) || r.Stream != "" && c.Stream.Name != r.Stream || !sees(c.Stream)
	})
	slices.SortFunc(found, byPartition)
	size := int(r.PageSize)
	if size <= 0 {
		size = 100
	}
	out := &adminv1.ListConsumersResponse{Unanswered: unanswered(silent, func(st *cluster.Stream) bool { return (r.Stream == "" || st.Name == r.Stream) && sees(st) })}
	if unconfirmed != nil && len(out.Unanswered) == 0 { // the list would look complete, but this node may not know all streams
		return nil, unconfirmed
	}
	v := s.viewerOf(ctx)
	for names := 0; len(found) > 0; {
		if names == min(size, 1000) {
			out.NextPageToken = base64.RawURLEncoding.EncodeToString([]byte(out.Consumers[len(out.Consumers)-1].Name))
			break
		}
		n := ofFirst(found)
		groups := [][]api.ConsumerState{usable(v.mayList, found[:n], toLook)}
		found, out.Withheld = found[n:], out.Withheld || len(groups[0]) < n
		if len(groups[0]) == 0 {
			continue
		}
		if names++; r.Separate {
			groups = separate(groups[0])
		}
		for _, g := range groups {
			one := merge(g, silent, false)
			one.Kafka = slices.ContainsFunc(g, func(c api.ConsumerState) bool { return slices.Contains(kafka[c.Name], c.Stream.ID) })
			out.Consumers = append(out.Consumers, one)
		}
	}
	return out, nil
}

// ofFirst returns how many of the sorted states belong to the first consumer.
func ofFirst(states []api.ConsumerState) int {
	if n := slices.IndexFunc(states, func(c api.ConsumerState) bool { return c.Name != states[0].Name }); n >= 0 {
		return n
	}
	return len(states)
}

// unanswered lists silent partitions by stream.
func unanswered(silent []api.SilentPartition, sees func(*cluster.Stream) bool) (out []*adminv1.UnansweredPartitions) {
	of := make(map[uint64]*adminv1.UnansweredPartitions)
	for _, p := range silent {
		if !sees(p.Stream) {
			continue
		}
		one := of[p.Stream.ID]
		if one == nil {
			one = &adminv1.UnansweredPartitions{Stream: p.Stream.Name}
			of[p.Stream.ID], out = one, append(out, one)
		}
		one.Partitions = append(one.Partitions, p.Partition)
	}
	slices.SortFunc(out, func(a, b *adminv1.UnansweredPartitions) int { return cmp.Compare(a.Stream, b.Stream) })
	return out
}

// purpose is why a caller asks for a consumer.
type purpose int

const (
	toLook purpose = iota
	toChange
)

// find returns the states of one consumer in the streams in which the caller may use it. stream is the one that the
// request names, if any; see notFound.
func (s *Server) find(ctx context.Context, name, stream string, why purpose) (all Consumers, found []api.ConsumerState, silent []api.SilentPartition, err error) {
	if all, err = s.node.Consumers(); err != nil {
		return nil, nil, nil, err
	}
	if err := wire.ValidConsumerName(name); err != nil {
		return nil, nil, nil, badField("consumer", "%v. A Kafka group with this id has the name %s", err, importnames.GroupName(name))
	}
	unconfirmed := s.node.Confirm(ctx)
	found, silent = all.Consumers(ctx, name)
	if len(found) == 0 && unconfirmed != nil {
		return nil, nil, nil, unconfirmed
	} else if len(found) == 0 {
		return nil, nil, nil, s.notFound(ctx, name, stream, silent)
	}
	if found = usable(s.rightsOf(calls.Caller(ctx)), found, why); len(found) == 0 { // the error names no subject, because the caller may not know of the stream
		denied := &auth.DeniedError{Identity: calls.Caller(ctx).String(), Action: scope.SeeConsumer, Resource: name, Advice: "it needs the permission read on all that the consumer reads"}
		if why == toChange {
			denied.Action, denied.Advice = "change the consumer", denied.Advice+" and the permission publish on all that it writes"
		}
		denied.Advice += ", which an administrator can give with `tidewire acl allow`"
		return nil, nil, nil, denied
	}
	slices.SortFunc(found, byPartition)
	if unconfirmed != nil && len(silentFor(found, silent, nil)) == 0 { // the consumer would look complete, as in ListConsumers
		return nil, nil, nil, unconfirmed
	}
	return all, found, silent, nil
}

// notFound returns the error for a consumer that no partition has reported. It is retriable if a silent partition may
// have the consumer. If stream is not empty, only its partitions count.
func (s *Server) notFound(ctx context.Context, name, stream string, silent []api.SilentPartition) error {
	sees := s.sees(ctx)
	silent = slices.DeleteFunc(silent, func(p api.SilentPartition) bool { return stream != "" && p.Stream.Name != stream && sees(p.Stream) })
	anywhere := []api.ConsumerState{{Config: wire.ConsumerConfig{Filters: []string{">"}}}}
	return cmp.Or[error](errSilent("consumer "+name+" may be in partitions that do not answer", silentFor(anywhere, silent, sees)),
		&failure{explain.UnknownConsumer, "UNKNOWN_CONSUMER", codes.NotFound, "", "there is no consumer " + name})
}

func (s *Server) rightsOf(id *auth.Identity) scope.Rights {
	return func(action auth.Action, resource string, subjects ...string) error {
		return s.node.Authorize(id, action, resource, subjects...)
	}
}

// usable removes the states of the streams in which a client may not use the consumer in every partition. Consumers of several programs may have the
// same name, in different streams.
func usable(may scope.Rights, states []api.ConsumerState, why purpose) []api.ConsumerState {
	allowed, closed := make(map[string]bool), make(map[uint64]bool) // by scope, and by stream
	for i := range states {
		has := states[i].Scope()
		if why == toLook {
			has = has.ToLook()
		}
		key := fmt.Sprintf("%q", has)
		if _, asked := allowed[key]; !asked {
			allowed[key] = scope.Authorize(may, states[i].Name, &has, nil) == nil
		}
		if !allowed[key] {
			closed[states[i].Stream.ID] = true
		}
	}
	return slices.DeleteFunc(states, func(c api.ConsumerState) bool { return closed[c.Stream.ID] })
}

// GetConsumer implements adminv1.ConsumerServiceServer.
func (s *Server) GetConsumer(ctx context.Context, r *adminv1.GetConsumerRequest) (*adminv1.GetConsumerResponse, error) {
	_, found, silent, err := s.find(ctx, r.Consumer, r.Stream, toLook)
	if err != nil {
		return nil, err
	}
	if r.Stream != "" {
		for _, group := range separate(found) {
			if slices.ContainsFunc(group, func(c api.ConsumerState) bool { return c.Stream.Name == r.Stream }) {
				found = group
			}
		}
	}
	return &adminv1.GetConsumerResponse{Consumer: merge(found, silent, true)}, nil
}

// SeekConsumer implements adminv1.ConsumerServiceServer. It moves nothing if a partition does not answer, or if the place does not exist in one.
func (s *Server) SeekConsumer(ctx context.Context, r *adminv1.SeekConsumerRequest) (*adminv1.SeekConsumerResponse, error) {
	start, err := startOf(r)
	if err != nil {
		return nil, err
	}
	all, found, silent, err := s.find(ctx, r.Consumer, r.Stream, toChange)
	if err != nil {
		return nil, err
	}
	if err := s.allAnswer(ctx, found, silent); err != nil {
		return nil, err
	}
	change := api.ConsumerChange{Name: r.Consumer, Start: start, Check: true, Partition: r.Partition}
	found = slices.DeleteFunc(found, func(c api.ConsumerState) bool {
		return r.Stream != "" && c.Stream.Name != r.Stream || r.Partition != nil && c.Partition != *r.Partition
	})
	switch {
	case r.Partition != nil && r.Stream == "":
		return nil, badField("partition", "needs a stream")
	case len(found) == 0:
		return nil, badField("stream", "the consumer does not read this stream or partition, or no member has joined it yet")
	case start.From == wire.FromOffset && len(found) > 1:
		return nil, badField("offset", "the consumer reads %d partitions, and each has offsets of its own: name one with stream and partition", len(found))
	case start.From == wire.FromOffset && start.Value > found[0].High: // another node's refusal would come without its code
		return nil, &wire.Error{Code: wire.CodeOffsetRange, Value: found[0].High, About: wire.About{Detail: wire.DetailBeyondEnd},
			Message: fmt.Sprintf("offset %d is above the high watermark %d", start.Value, found[0].High)}
	}
	moved, err := changeAll(ctx, all, change, found) // nothing moves if the place does not exist in one of the partitions
	if err == nil && !r.ValidateOnly {
		change.Check = false
		moved, err = changeAll(ctx, all, change, found)
	}
	if err != nil {
		return nil, err
	}
	out := new(adminv1.SeekConsumerResponse)
	for i := range moved {
		out.Seeks = append(out.Seeks, seekOf(&moved[i]))
	}
	return out, nil
}

// changeAll changes a consumer in the partitions of found, for which the caller is authorized.
func changeAll(ctx context.Context, all Consumers, change api.ConsumerChange, found []api.ConsumerState) ([]api.ConsumerState, error) {
	partitions := len(found)
	for _, c := range found {
		if c.Readers && change.PauseUntil == nil {
			return nil, errGroupInUse(c.Name)
		}
		if !slices.Contains(change.Streams, c.Stream.ID) {
			change.Streams = append(change.Streams, c.Stream.ID)
		}
		if !slices.ContainsFunc(change.Authorized, c.Scope().Equal) {
			change.Authorized = append(change.Authorized, c.Scope())
		}
	}
	changed, err := all.ChangeConsumer(ctx, change)
	slices.SortFunc(changed, byPartition)
	switch {
	case len(changed) >= partitions: // a node that does not answer leads none of them
		return changed, nil
	case err == nil:
		err = &wire.Error{Code: wire.CodeNotLeader, Bits: wire.ErrorRetriable, RetryAfter: time.Second, Message: "a partition has changed its leader, or another client has changed the consumer"}
	}
	if change.Check || errors.Is(err, auth.ErrDenied) {
		return nil, err
	}
	return nil, fmt.Errorf("%d of %d partitions have confirmed the change; repeat the call: %w", len(changed), partitions, err)
}

func errGroupInUse(name string) error {
	return &failure{explain.GroupInUse, "GROUP_IN_USE", codes.FailedPrecondition, "",
		"Kafka clients are members of the group " + name + ", and their next commit would undo the change"}
}

// allAnswer returns an error if partitions may have the consumer, but do not answer.
func (s *Server) allAnswer(ctx context.Context, found []api.ConsumerState, silent []api.SilentPartition) error {
	return errSilent("nothing was changed, because these partitions do not answer", silentFor(found, silent, s.sees(ctx)))
}

// errSilent returns a retriable error that names the results of silentFor, or nil if there are none.
func errSilent(text string, missing []string) error {
	if missing = slices.Compact(missing); len(missing) == 0 {
		return nil
	}
	const most = 5
	more := ""
	if len(missing) > most {
		more = fmt.Sprintf(" and %d more", len(missing)-most)
		missing = missing[:most]
	}
	return &wire.Error{Code: wire.CodeNotLeader, Bits: wire.ErrorRetriable, RetryAfter: time.Second,
		Message: text + ": " + strings.Join(missing, ", ") + more}
}

func startOf(r *adminv1.SeekConsumerRequest) (wire.Start, error) {
	switch to := r.To.(type) {
	case *adminv1.SeekConsumerRequest_First:
		return wire.Start{From: wire.FromFirst}, nil
	case *adminv1.SeekConsumerRequest_Next:
		return wire.Start{From: wire.FromNext}, nil
	case *adminv1.SeekConsumerRequest_Offset:
		return wire.Start{From: wire.FromOffset, Value: to.Offset}, nil
	case *adminv1.SeekConsumerRequest_Time:
		if err := to.Time.CheckValid(); err != nil {
			return wire.Start{}, badField("time", "%v", err)
		}
		return wire.Start{From: wire.FromTime, Value: uint64(max(0, to.Time.AsTime().UnixMilli()))}, nil
	}
	return wire.Start{}, badField("to", "give first, next, offset or time")
}

// seekOf says what moving a consumer repeats and skips.
func seekOf(c *api.ConsumerState) *adminv1.Seek {
	from := max(c.Floor, c.Start) // retention may have removed the records at the position
	out := &adminv1.Seek{Stream: c.Stream.Name, Partition: c.Partition, From: c.Floor, To: c.To}
	if m := c.Moved; m != nil {
		out.Repeated, out.Skipped, out.AtMost = m.Repeated, m.Skipped, m.AtMost
		return out
	}
	// An older node does not count, and forgets what is finished above the position.
	out.Repeated, out.Skipped = from-min(from, c.To)+c.Above, c.To-min(from, c.To)
	out.AtMost = out.Repeated+out.Skipped > 0
	return out
}

// DeleteConsumer implements adminv1.ConsumerServiceServer.
func (s *Server) DeleteConsumer(ctx context.Context, r *adminv1.DeleteConsumerRequest) (*adminv1.DeleteConsumerResponse, error) {
	all, found, silent, err := s.find(ctx, r.Consumer, "", toChange)
	if err == nil {
		err = s.allAnswer(ctx, found, silent)
	}
	if err == nil {
		_, err = changeAll(ctx, all, api.ConsumerChange{Name: r.Consumer, Remove: true}, found)
	}
	if err != nil {
		return nil, err
	}
	return new(adminv1.DeleteConsumerResponse), nil
}

// DeleteStreamConsumer implements adminv1.ConsumerServiceServer. It is a method of its own, because an older node would
// ignore a new field of DeleteConsumer, and remove the consumer from all streams.
func (s *Server) DeleteStreamConsumer(ctx context.Context, r *adminv1.DeleteStreamConsumerRequest) (*adminv1.DeleteStreamConsumerResponse, error) {
	all, found, silent, err := s.find(ctx, r.Consumer, r.Stream, toChange)
	if err != nil {
		return nil, err
	}
	found = slices.DeleteFunc(found, func(c api.ConsumerState) bool { return c.Stream.Name != r.Stream })
	if len(found) == 0 {
		return nil, badField("stream", "no partition of this stream that answers has the consumer")
	}
	silent = slices.DeleteFunc(silent, func(p api.SilentPartition) bool { return p.Stream.Name != r.Stream })
	if err := s.allAnswer(ctx, found, silent); err != nil {
		return nil, err
	}
	if _, err := changeAll(ctx, all, api.ConsumerChange{Name: r.Consumer, Remove: true}, found); err != nil {
		return nil, err
	}
	return new(adminv1.DeleteStreamConsumerResponse), nil
}
