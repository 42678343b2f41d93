package admin

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/internal/consumers"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// The values of the argument partitions of describe and toProto.
const (
	withPartitions    = true
	withoutPartitions = false
)

// describe merges the consumers and their partition states into one message of the admin API. The message always has
// the totals. If partitions is true, it also lists each partition.
func (n *consumerSet) describe(partitions bool) *adminv1.Consumer {
	reading := n.withStreams()
	states := n.states
	firstConfig := reading.config()
	c := &adminv1.Consumer{Name: n.name, Kind: "positions", Lag: new(adminv1.Lag), Partitions: uint32(len(states))}
	if firstConfig.Kind == wire.KindQueue {
		c.Kind = "queue"
		c.Queue = &adminv1.QueueSettings{
			AckWait:       durationpb.New(cmp.Or(firstConfig.AckWait, consumers.DefaultAckWait)),
			MaxDeliveries: firstConfig.MaxDeliveries,
			DeadLetter:    firstConfig.DeadLetter,
			DiscardFailed: firstConfig.DiscardFailed,
			CanKeepFailed: len(states) == 0 || states[0].CanKeepFailed,
		}
		for _, wait := range firstConfig.Backoff {
			c.Queue.Backoff = append(c.Queue.Backoff, durationpb.New(wait))
		}
	}
	if firstConfig.Expire > 0 {
		c.Expire = durationpb.New(firstConfig.Expire)
	}
	for _, p := range n.unansweredPartitions() {
		c.UnknownPartitions++
		if n.definedIn(p.Stream) != nil {
			c.Streams = append(c.Streams, p.Stream.Name)
		}
	}
	for _, d := range reading.defined {
		c.Filters = withFilters(c.Filters, d.Config.Filters)
		if d.PausedUntil > time.Now().UnixMilli() {
			c.PausedUntil = timestamppb.New(time.UnixMilli(d.PausedUntil))
		}
		c.ImportNote = cmp.Or(c.ImportNote, d.Differed)
	}
	if len(n.defined) == 1 && len(n.local().states) == 0 {
		c.Id = n.defined[0].ID
	} else if len(n.defined) > 0 {
		for _, one := range n.split() {
			c.SameName = append(c.SameName, one.describe(withoutPartitions))
		}
	}
	members := make(map[string]struct{})
	for i := range states {
		st := &states[i]
		for _, m := range st.Members {
			members[m] = struct{}{}
		}
		config := &st.Config
		if d := n.definedIn(st.Stream); d != nil { // the partition may have answered before or after a change
			config = &d.Config
		}
		if c.Queue != nil && !sameSettings(firstConfig, config) {
			c.SettingsDiffer = true
		}
		c.Filters = withFilters(c.Filters, config.Filters) // applications may have used the same name for different streams
		lag := &adminv1.Lag{Records: st.Left, AtMost: st.AtMost, Bytes: st.Bytes}
		if st.Oldest != 0 && lag.Records > 0 {
			lag.Oldest = timestamppb.New(time.UnixMilli(st.Oldest))
		}
		c.Lag.Records += lag.Records
		c.Lag.AtMost = c.Lag.AtMost || lag.AtMost
		c.Lag.Bytes += lag.Bytes
		isOldest := c.Lag.Oldest == nil || lag.Oldest.AsTime().Before(c.Lag.Oldest.AsTime())
		if lag.Oldest != nil && isOldest {
			c.Lag.Oldest = lag.Oldest
		}
		addOtherPartitions(c, &st.Others)
		c.Speed += st.Speed
		c.Lost += st.Lost
		c.Failed += st.Failed
		c.Full = c.Full || st.Full
		c.Streams = append(c.Streams, st.Stream.Name)
		partition := &adminv1.ConsumerPartition{
			Stream:        st.Stream.Name,
			StreamId:      st.Stream.ID,
			Partition:     st.Partition,
			Position:      st.Floor,
			FinishedAbove: st.Above,
			InFlight:      st.InFlight,
			Waiting:       st.Waiting,
			Owner:         st.Owner,
			StartOffset:   st.Start,
			HighWatermark: st.High,
			Lag:           lag,
			Lost:          st.Lost,
			Full:          st.Full,
			Failed:        st.Failed,
			FullOfFailed:  st.FullOfFailed,
			Crowding:      st.Crowding,
			LostAtLeast:   st.LostAtLeast,
			Rejoining:     st.Rejoining,
			Halted:        st.Halted,
			MembersPaused: st.Stalled == api.MembersPaused,
			Speed:         st.Speed,
		}
		if st.Delayed > 0 {
			partition.Delayed = st.Delayed
			partition.NextDue = timestamppb.New(time.UnixMilli(st.NextDue))
			c.Delayed += st.Delayed
			if c.NextDue == nil || partition.NextDue.AsTime().Before(c.NextDue.AsTime()) {
				c.NextDue = partition.NextDue
			}
			partition.LongestDelay = durationpb.New(time.Duration(st.LongestDelay) * time.Millisecond)
			c.LongestDelay = durationpb.New(max(c.LongestDelay.AsDuration(), partition.LongestDelay.AsDuration()))
		}
		if st.OldestDelay > 0 {
			partition.OldestDelay = durationpb.New(time.Duration(st.OldestDelay) * time.Millisecond)
		}
		if st.PausedUntil != 0 {
			partition.PausedUntil = timestamppb.New(time.UnixMilli(st.PausedUntil))
			c.PausedUntil = partition.PausedUntil
		}
		if st.SinceLost != nil {
			partition.SinceLost = durationpb.New(*st.SinceLost)
		}
		if partitions {
			partition.Oldest = unfinishedMessage(st.OldestRecord)
			partition.NewestFailed = unfinishedMessage(st.NewestFailed)
		}
		if st.Stalled > 0 {
			partition.Stalled = durationpb.New(st.Stalled)
		}
		if lag.Records > 0 {
			partition.Idle = durationpb.New(st.Idle)
			partition.PositionIdle = durationpb.New(st.PositionIdle)
			if c.MostIdle == nil || st.Idle > c.MostIdle.Idle.AsDuration() {
				c.MostIdle = partition
			}
		}
		if partitions {
			c.PartitionStates = append(c.PartitionStates, partition)
		}
	}
	isActive := func(one *adminv1.Consumer) bool { return one.PausedUntil == nil && len(one.Streams) > 0 }
	if slices.ContainsFunc(c.SameName, isActive) {
		c.PausedUntil = nil // some members get records
	}
	slices.Sort(c.Streams)
	c.Members = slices.Sorted(maps.Keys(members))
	c.Streams = slices.Compact(c.Streams)
	return c
}

// addOtherPartitions adds the partitions that have no state of their own to the totals of a consumer.
func addOtherPartitions(c *adminv1.Consumer, others *api.OtherPartitions) {
	c.Partitions += others.Count
	c.Lost += others.Lost
	c.Lag.Records += others.Left
	c.Lag.Bytes += others.Bytes
	c.Lag.AtMost = c.Lag.AtMost || others.AtMost
	oldest := time.UnixMilli(others.Oldest)
	if others.Oldest != 0 && (c.Lag.Oldest == nil || oldest.Before(c.Lag.Oldest.AsTime())) {
		c.Lag.Oldest = timestamppb.New(oldest)
	}
}

// unfinishedMessage converts a record, which may be nil.
func unfinishedMessage(r *api.UnfinishedRecord) *adminv1.UnfinishedRecord {
	if r == nil {
		return nil
	}
	return &adminv1.UnfinishedRecord{
		Offset:    r.Offset,
		Subject:   r.Subject,
		Key:       r.Key,
		Failures:  r.Failures,
		LastError: strings.ToValidUTF8(r.LastError, "\uFFFD"),
		Rejected:  r.Rejected,
	}
}

// withFilters appends to all the filters from more that it does not have yet.
func withFilters(all, more []string) []string {
	for _, f := range more {
		if !slices.Contains(all, f) {
			all = append(all, f)
		}
	}
	return all
}

// sameSettings reports whether two consumers have the same ack wait, retry settings and expiry.
func sameSettings(a, b *wire.ConsumerConfig) bool {
	sameWait := cmp.Or(a.AckWait, consumers.DefaultAckWait) == cmp.Or(b.AckWait, consumers.DefaultAckWait)
	sameRetries := a.MaxDeliveries == b.MaxDeliveries && slices.Equal(a.Backoff, b.Backoff) && a.DeadLetter == b.DeadLetter
	return sameWait && sameRetries && a.DiscardFailed == b.DiscardFailed && a.Expire == b.Expire
}
