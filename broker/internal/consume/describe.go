package consume

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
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
	delays  bool               // the consumer honours the delays of records

	// Processed counts the records that the consumer has passed, except lost ones. It serves to measure its rate.
	Processed uint64 `json:"-"`

	skippedAbove uint64 // offsets from Floor on that a recovery has skipped
}

// unacked returns the number of unprocessed offsets, except those that a recovery has skipped. It is valid only on the
// leader.
func (s *State) unacked() uint64 { return s.Unfinished() - min(s.skippedAbove, s.Unfinished()) }

// States describes the consumer with this name, or all consumers for "".
func (a *Partition) States(name string) []State {
	return a.statesOf(func() []*consumers.Consumer { return a.namedLocked(name) })
}

// statesOf describes the consumers that choose returns. It calls choose with a.mu held.
func (a *Partition) statesOf(choose func() []*consumers.Consumer) (all []State) {
	p := a.part
	start := uint64(p.Raft.LogStart())
	high := uint64(p.Raft.HighWatermark())
	bounds := p.Raft.Log().Bounds()
	size := p.Bytes()
	a.mu.Lock()
	defer a.mu.Unlock()
	chosen := choose()
	all = slices.Grow(all, len(chosen))
	for _, c := range chosen {
		s := State{
			StreamID:    p.Stream().ID,
			ID:          c.ID,
			Committed:   c.Committed,
			left:        c.Left(start, high),
			Name:        c.Name,
			Config:      c.Config,
			Partition:   p.Number,
			Floor:       c.Floor,
			Start:       start,
			High:        high,
			PausedUntil: pausedUntil(p.Stream(), c),
		}
		s.skippedAbove = p.SkippedIn(max(c.Floor, start), high)
		for _, r := range c.Finished(c.Floor) {
			s.Above += p.Span(r.Start, r.End)
		}
		passed := c.Floor - p.SkippedIn(0, c.Floor) + s.Above
		s.Processed = passed - min(passed, c.Lost)
		s.Kafka = a.ofKafkaLocked(c)
		s.Definition = c.Definition
		a.describeLossLocked(&s, c)
		if f, ok := c.OldestFailure(start); ok {
			s.failure = &f
		}
		s.Rejoining = a.rejoiningLocked(c)
		// Estimate the lag in bytes from the average size of a record.
		if records := p.Span(min(start, uint64(bounds.Start)), uint64(bounds.End)); records > 0 {
			s.Bytes = uint64(float64(size) * float64(s.unacked()) / float64(records))
		}
		if g := a.groups[c.Name]; g != nil {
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
				s.Waiting -= s.Delayed
				if f := s.failure; f != nil && !f.Rejected {
					f.Reason = g.queue.LastError(f.Offset)
				}
			}
		}
		a.describeCommitLocked(&s)
		if ofNATS(p.Stream(), c) {
			s.addNATS(storedScope(p.Stream(), c), a.natsStatus[c.Name])
		} else {
			s.delays = c.Config.Kind == wire.KindQueue
		}
		all = append(all, s)
	}
	return all
}

// namedLocked returns the consumer with this name, or all for "".
func (a *Partition) namedLocked(name string) []*consumers.Consumer {
	if name == "" {
		return a.state.Consumers()
	}
	if c := a.state.Consumer(name); c != nil {
		return []*consumers.Consumer{c}
	}
	return nil
}
