package consume

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// State describes one consumer in one partition, as nodes report it to each other. It adds the stream's ID to
// api.ConsumerState, because the receiving node may not know the stream yet.
type State struct {
	api.ConsumerState
	StreamID uint64

	Committed bool `json:",omitempty"` // a Kafka client has committed for it
	Unwatched bool `json:",omitempty"` // an idle Kafka group, which background work skips
	Kafka     bool `json:",omitempty"` // only Kafka clients use it

	Definition uint64 `json:",omitempty"` // the ID of the consumer in the catalog; 0: only its partitions know it

	// Leads, Through and Coordinated are only in the last element of a node's answer, which describes no consumer.
	// Leads lists the Raft groups of the partitions that the node leads.
	Leads       []uint64 `json:",omitzero"`
	Through     string   `json:",omitempty"` // the last name on the node's page; "": no more follow
	Coordinated []Reader `json:",omitempty"` // the members of the Kafka groups that the node coordinates

	// NATSCount is how many NATS consumers the partition has. It is only in the answer to Count, which has nothing else.
	NATSCount *int `json:"OfDoor,omitempty"`

	ID      uint64             `json:"-"` // of the consumer
	left    []consumers.Range  // unfinished records, whether they match the filters or not
	failure *consumers.Failure // of the oldest record of a queue that has failed
	reason  consumers.Reason   // of the newest failed job; its range is empty if there is none
	delays  bool               // the consumer honours the delays of records

	// Processed counts the records that the consumer has passed, except lost ones. It serves to measure its rate.
	Processed uint64 `json:"-"`

	alike []*definitions.Consumer // the unmoved consumers for which it stands; see eachConsumer

	skippedAbove uint64 // offsets from Floor on that a recovery has skipped
}

// unacked returns the number of unprocessed offsets, except those that a recovery has skipped. It is valid only on the
// leader.
func (s *State) unacked() uint64 { return s.Unfinished() - min(s.skippedAbove, s.Unfinished()) }

// States describes the consumer with this name, or all stored consumers for "".
func (p *Partition) States(name string) []State {
	return p.statesOf(func() []*consumers.Consumer { return p.namedLocked(name) })
}

// statesOf describes the consumers that choose returns. It calls choose with p.mu held.
func (p *Partition) statesOf(choose func() []*consumers.Consumer) (all []State) {
	part := p.part
	start := uint64(part.Raft.LogStart())
	high := uint64(part.Raft.HighWatermark())
	bounds := part.Raft.Log().Bounds()
	size := part.Bytes()
	p.mu.Lock()
	defer p.mu.Unlock()
	chosen := choose()
	all = slices.Grow(all, len(chosen))
	for _, c := range chosen {
		s := State{
			StreamID:    part.Stream().ID,
			ID:          c.ID,
			Committed:   c.Committed,
			left:        c.Left(start, high),
			Name:        c.Name,
			Config:      c.Config,
			Partition:   part.Number,
			Floor:       c.Floor,
			Start:       start,
			High:        high,
			PausedUntil: pausedUntil(part.Stream(), c),
		}
		s.skippedAbove = part.SkippedIn(max(c.Floor, start), high)
		for _, r := range c.Finished(c.Floor) {
			s.Above += part.Span(r.Start, r.End)
		}
		passed := c.Floor - part.SkippedIn(0, c.Floor) + s.Above
		s.Processed = passed - min(passed, c.Lost)
		s.Failed = c.CountFailed(consumers.Range{Start: start, End: high})
		s.CanKeepFailed = p.canKeepFailed(c)
		s.reason, _ = c.NewestReason()
		s.FullOfFailed = c.FullOfFailed()
		s.Full = s.FullOfFailed
		s.Kafka = p.ofKafkaLocked(c)
		s.Definition = c.Definition
		p.describeLossLocked(&s, c)
		if f, ok := c.OldestFailure(start); ok {
			s.failure = &f
		}
		s.Rejoining = p.rejoiningLocked(c)
		// Estimate the lag in bytes from the average size of a record.
		if records := part.Span(min(start, uint64(bounds.Start)), uint64(bounds.End)); records > 0 {
			s.Bytes = uint64(float64(size) * float64(s.unacked()) / float64(records))
		}
		if g := p.groups[c.Name]; g != nil {
			// The application has paused the partition if its owner has, or else if all members have.
			paused := len(g.members) > 0
			for _, m := range g.members {
				s.Members = append(s.Members, m.Name)
				paused = paused && m.Paused.Load()
			}
			if g.owner != nil {
				s.Owner = g.owner.Name
				paused = g.owner.Paused.Load()
			}
			if paused {
				s.Stalled = api.MembersPaused
			} else if !g.stalledSince.IsZero() {
				s.Stalled = time.Since(g.stalledSince)
			}
			if g.queue != nil {
				held, waiting := g.queue.InFlight()
				s.InFlight = uint64(held)
				s.Waiting = uint64(waiting)
				s.Full = g.queue.Full()
				s.addDelays(g.queue.Delayed(nowMs()))
				s.Waiting -= s.Delayed // the queue counts delayed records as waiting, and they are reported separately
				if f := s.failure; f != nil && !f.Rejected {
					// The replicated failure of a retry has no text. Only the queue in memory has the worker's error.
					f.Reason = g.queue.LastError(f.Offset)
				}
			}
		}
		p.describeCommitLocked(&s)
		if ofNATS(part.Stream(), c) {
			s.addNATS(storedScope(part.Stream(), c), p.natsStatus[c.Name])
		} else {
			s.delays = c.Config.Kind == wire.KindQueue
		}
		all = append(all, s)
	}
	return all
}

// namedLocked returns the consumer with this name, or all stored ones for "".
func (p *Partition) namedLocked(name string) []*consumers.Consumer {
	if name == "" {
		return p.state.Consumers()
	}
	if c := p.consumerLocked(name); c != nil {
		return []*consumers.Consumer{c}
	}
	return nil
}
