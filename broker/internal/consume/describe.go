package consume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/consume/external"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// consumersRequest asks a node about the consumers in the partitions that it leads, or changes one there.
type consumersRequest struct {
	Name   string              `json:"name,omitempty"` // empty: all
	Change *api.ConsumerChange `json:"change,omitempty"`

	// Range limits a request for all consumers.
	Range   api.ConsumerRange `json:"range,omitzero"`
	through string            // see lastOfPage

	Stamp Stamp `json:"stamp,omitzero"`
	// Routine asks for less exact counts, as every node asks all the time.
	Routine bool `json:"routine,omitempty"`

	// Redriven names a queue that has no dead letters left. The answer has no states.
	Redriven *api.Redrive `json:"redriven,omitempty"`

	// Watched leaves out most idle Kafka groups, and InUse names those with members; see idle.go.
	Watched bool     `json:"watched,omitempty"`
	InUse   []string `json:"in_use,omitempty"`

	// Groups asks only for what Consumers.Groups returns.
	Groups bool `json:"groups,omitempty"`

	// First is the number of a stream. The node answers only with the consumers of its partition 0, if it leads that.
	First uint64 `json:"first,omitempty"`
	// Count, with First, asks only for State.OfDoor.
	Count bool `json:"count,omitempty"`
}

// State is api.ConsumerState with the number of the stream. A node may not know the stream yet that another one names.
type State struct {
	api.ConsumerState
	StreamID uint64

	Committed bool `json:",omitempty"` // see consumers.Consumer
	Unwatched bool `json:",omitempty"` // see idle.go
	Kafka     bool `json:",omitempty"` // only Kafka clients use it

	Definition uint64 `json:",omitempty"` // the ID of the consumer in the catalog; 0: only its partitions know it

	// Leads is only in the last element of an answer, which has nothing else: the groups of the partitions that the node leads.
	Leads []uint64 `json:",omitzero"`
	// Through and Coordinated are only in that element too.
	Through     string   `json:",omitempty"` // see api.ConsumerPage
	Coordinated []Reader `json:",omitempty"`

	// OfDoor is how many consumers a door has stored. It is only in the answer to Count, which has nothing else.
	OfDoor *int `json:",omitempty"`

	ID      uint64             `json:"-"` // of the consumer
	left    []consumers.Range  // unfinished records, whether they match the filters or not
	failure *consumers.Failure // of the oldest record of a queue that has failed
	delays  bool               // it waits for the delays of records, and there may be some

	// Processed counts the records that the consumer has passed, without those that it has lost. It is for measuring its speed.
	Processed uint64 `json:"-"`

	skippedAbove uint64 // offsets from Floor on that a recovery has skipped
}

// unacked is Unfinished without skipped offsets. It is valid only on the leader.
func (s *State) unacked() uint64 { return s.Unfinished() - min(s.skippedAbove, s.Unfinished()) }

// routineBytes is countBytes for a routine request.
const routineBytes = 1 << 20

// consumersHere answers for the partitions that this node leads.
func (cs *Consumers) consumersHere(r consumersRequest) (all []State, err error) {
	if r.First != 0 {
		p, err := cs.replicas.FindLed(r.First, 0)
		if err != nil {
			return nil, err
		}
		if r.Count {
			return []State{{OfDoor: new(len(Of(p).Notes()))}}, nil
		}
		return Of(p).States(""), nil
	}
	if r.Redriven != nil {
		cs.forgetDeadLetters(r.Redriven)
		return nil, nil
	}
	if r.Groups {
		return cs.groupsHere(r.Name), nil
	}
	cs.idle.use(time.Now(), r.InUse...)
	budget := int64(countBytes)
	forOldest := int64(oldestBytes)
	forSamples := int64(sampleBytes)
	everyone := r.Name == "" && r.Range.After == "" && r.through == ""
	if r.Change != nil {
		budget = previewBytes
	} else if r.Routine {
		budget = routineBytes
	}
	for _, p := range cs.replicas.Partitions.All() {
		leads := !p.Gone.Load() && p.Raft.IsLeader()
		unconcerned := r.Change != nil && !concerns(r.Change, p)
		if !leads || unconcerned || !r.Range.HasStream(p.Stream().ID) {
			continue
		}
		if r.Change != nil {
			changed, err := Of(p).change(r.Change, &budget)
			if err != nil {
				return all, fmt.Errorf("stream %q partition %d: %w", p.Stream().Name, p.Number, err)
			}
			all = append(all, changed...)
			continue
		}
		var states, idle []State
		switch {
		case r.Name != "":
			states = Of(p).States(r.Name)
		case r.Watched:
			states, idle = Of(p).splitStates(1, nil)
		default:
			states, idle = Of(p).splitStates(math.MaxInt, func(name string) bool { return r.Range.HasName(name, r.through) })
		}
		Of(p).countLeft(idle, false, new(int64), new(int64)) // without reading the log
		Of(p).countLeft(states, everyone, &budget, &forOldest)
		Of(p).pace.addProgress(states, time.Now())
		Of(p).lookAtLeft(states, &forOldest)
		if r.Watched {
			Of(p).sampleMatch(states, &forSamples)
		}
		all = append(append(all, states...), idle...)
	}
	if c := r.Change; c != nil && movesAll(c) {
		cs.NoteMoved(c.Name, c.Streams)
	}
	return all, nil
}

// NoteMoved is called at all nodes when an operator has moved or removed a consumer, and so has dealt with its failures.
func (cs *Consumers) NoteMoved(name string, streams []uint64) {
	cs.Failures.Forget(func(f *diagnose.Cause) bool {
		own := f.Consumer == name && f.Kind != diagnose.Rewound
		outdated := own || f.Kind == diagnose.Matched
		return outdated && slices.Contains(streams, f.Stream)
	})
}

// consumersAndLeads is consumersHere, and says for which partitions it answers.
func (cs *Consumers) consumersAndLeads(ctx context.Context, r consumersRequest) ([]State, error) {
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime/2)
	defer cancel()
	if err := cs.CatchUp(ctx, r.Stamp); err != nil {
		return nil, err
	}
	if r.First != 0 || r.Change != nil {
		return cs.consumersHere(r)
	}
	var leading []*replica.Partition
	behind := make(map[replica.Key]bool) // these count as silent
	for a := range cs.Led {
		switch p := a.part; {
		case r.Routine:
			leading = append(leading, p)
		case a.AwaitCatalog(ctx, r.Name) != nil:
			behind[replica.Key{Stream: p.Stream().ID, Number: p.Number}] = true
		case r.Name == "" || !a.Inherits() || a.inCatalog(r.Name): // otherwise it would miss a change
			leading = append(leading, p)
		}
	}
	r.through = cs.lastOfPage(r.Range)
	states, err := cs.consumersHere(r)
	states = slices.DeleteFunc(states, func(s State) bool { return behind[replica.Key{Stream: s.StreamID, Number: s.Partition}] })
	leads := make([]uint64, 0, len(leading))
	for _, p := range leading {
		if p.Raft.IsLeader() { // otherwise states may lack its consumers
			leads = append(leads, p.Group)
		}
	}
	last := State{Leads: leads, Through: r.through}
	if !r.Groups {
		last.Coordinated = cs.Readers(r.Name)
	}
	return append(states, last), err
}

// mostAged is how many consumers of a partition are described with the age of their oldest record in a list of all. Each takes a read.
const mostAged = 100

func concerns(c *api.ConsumerChange, p *replica.Partition) bool {
	return slices.Contains(c.Streams, p.Stream().ID) && coversPartition(c, p.Number)
}

func coversPartition(c *api.ConsumerChange, n uint32) bool {
	return c.Partition == nil || *c.Partition == n
}

// movesAll reports whether a change moves or removes a consumer in all partitions of its streams.
func movesAll(c *api.ConsumerChange) bool {
	moves := c.Reject == nil && c.PauseUntil == nil
	return moves && !c.Check && c.Partition == nil
}

// States describes the consumer with this name, or all.
func (a *Partition) States(name string) []State {
	return a.statesOf(func() []*consumers.Consumer { return a.namedLocked(name) })
}

// statesOf describes the consumers that choose returns. It calls choose with mu.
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
		s := State{StreamID: p.Stream().ID, ID: c.ID, Committed: c.Committed, left: c.Left(start, high), Name: c.Name, Config: c.Config, Partition: p.Number, Floor: c.Floor,
			Start: start, High: high, PausedUntil: pausedUntil(p.Stream(), c)}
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
		if records := p.Span(min(start, uint64(bounds.Start)), uint64(bounds.End)); records > 0 {
			s.Bytes = uint64(float64(size) * float64(s.unacked()) / float64(records))
		}
		if g := a.groups[c.Name]; g != nil {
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
			} else if !g.stalled.IsZero() {
				s.Stalled = time.Since(g.stalled)
			}
			if g.queue != nil {
				held, waiting := g.queue.InFlight()
				s.InFlight, s.Waiting = uint64(held), uint64(waiting)
				s.Full = g.queue.Full()
				s.addDelays(g.queue.Delayed(nowMs()))
				s.Waiting -= s.Delayed
				if f := s.failure; f != nil && !f.Rejected {
					f.Reason = g.queue.LastError(f.Offset)
				}
			}
		}
		a.describeCommitLocked(&s)
		if ofDoor(p.Stream(), c) {
			s.addDoor(storedScope(p.Stream(), c), a.uses[c.Name])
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

// answers is what the nodes have said to a consumersRequest.
type answers struct {
	states   []State
	readers  []Reader
	answered map[uint64]bool // the groups of the partitions that are covered; only valid if the request changes nothing
	through  string          // see api.ConsumerPage
}

// described returns the states with the members of Kafka groups. A deposed leader may have answered besides the new one, so
// it keeps only the state that has got further.
func (a *answers) described() (all []api.ConsumerState) {
	type place struct {
		replica.Key
		name string
	}
	all = slices.Grow(all, len(a.states))
	index := make(map[place]int, len(a.states))
	for i := range a.states {
		s := a.states[i].ConsumerState
		s.Readers = a.states[i].Unwatched
		at := place{replica.Key{Stream: a.states[i].StreamID, Number: s.Partition}, s.Name}
		if j, twice := index[at]; !twice {
			index[at] = len(all)
			all = append(all, s)
		} else if cmp.Or(cmp.Compare(s.High, all[j].High), cmp.Compare(s.Floor, all[j].Floor)) > 0 {
			all[j] = s
		}
	}
	addReaders(all, a.readers)
	return all
}

// askEveryone asks all nodes, each for the partitions that it leads. The error names the nodes that did not answer; the answers of the others are
// valid. enough may be nil. If it returns true after an answer, the call does not wait for the other nodes.
func (cs *Consumers) askEveryone(ctx context.Context, request consumersRequest, enough func(answered map[uint64]bool) bool) (got answers, err error) {
	answered := make(map[uint64]bool)
	got.answered = answered
	state := cs.Catalog.State()
	if !request.Routine {
		request.Stamp = StampOf(state)
	}
	for r := range peer.AskAll[[]State](ctx, cs.peers, cs.peers.Everyone(state), peer.AskConsumers, request) {
		if r.Err != nil {
			err = errors.Join(err, fmt.Errorf("node %d: %w", r.Node, r.Err))
			continue
		}
		if last := len(r.Reply) - 1; last >= 0 && r.Reply[last].Leads != nil {
			got.readers = append(got.readers, r.Reply[last].Coordinated...)
			if through := r.Reply[last].Through; through != "" {
				got.through = min(cmp.Or(got.through, through), through)
			}
			for _, group := range r.Reply[last].Leads {
				answered[group] = true
			}
		}
		got.states = slices.Grow(got.states, len(r.Reply))
		for _, s := range r.Reply {
			s.Stream = state.Streams[s.StreamID]
			if s.Stream != nil {
				got.states = append(got.states, s)
			}
		}
		if enough != nil && enough(answered) {
			break
		}
	}
	return got, err
}

// Consumers returns the state of the consumer with this name in each partition that has it, or of all consumers if name is
// empty. It also returns the partitions that did not answer, which may have it too.
func (cs *Consumers) Consumers(ctx context.Context, name string) ([]api.ConsumerState, []api.SilentPartition) {
	page := cs.Page(ctx, api.ConsumerRange{Name: name})
	return page.States, page.Silent
}

// askPatiently asks all nodes. If all nodes answer and none leads a partition, that partition is usually new or
// changes its leader. It then asks again, for up to peer.StatusTime in all.
func (cs *Consumers) askPatiently(ctx context.Context, request consumersRequest, streams []*catalog.Stream) (answers, []api.SilentPartition) {
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	found, silent, err := cs.describe(ctx, request, streams)
	for wait := 10 * time.Millisecond; err == nil && len(silent) > 0; wait = min(2*wait, peer.StatusTime/8) {
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return found, silent
		}
		foundNow, silentNow, err := cs.describe(ctx, request, streams)
		if err != nil {
			break // the previous round has the answers of all nodes
		}
		found = foundNow
		silent = silentNow
	}
	return found, silent
}

// Routine is Consumers for all of them, but asks once and reads less. More of its numbers of records are upper limits.
func (cs *Consumers) Routine(ctx context.Context) (found []api.ConsumerState, silent []api.SilentPartition) {
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	got, silent, _ := cs.describe(ctx, consumersRequest{Routine: true}, cs.Catalog.State().Living()) // silent says more than the error
	return got.described(), silent
}

// OfStream is Routine for one stream. It waits only for the leaders of that stream, and reports whether all answered.
func (cs *Consumers) OfStream(ctx context.Context, st *catalog.Stream) (found []api.ConsumerState, complete bool) {
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	all := func(answered map[uint64]bool) bool {
		return !slices.ContainsFunc(st.Partitions, func(p catalog.Partition) bool { return !answered[p.Group] })
	}
	got, _ := cs.askEveryone(ctx, consumersRequest{Routine: true}, all)
	return slices.DeleteFunc(got.described(), func(c api.ConsumerState) bool { return c.Stream.ID != st.ID }), all(got.answered)
}

// describe asks all nodes once. silent has the partitions of streams that still exist and for which no leader answers. The
// error names the nodes that did not answer; the other results are valid with it.
func (cs *Consumers) describe(ctx context.Context, r consumersRequest, streams []*catalog.Stream) (got answers, silent []api.SilentPartition, err error) {
	got, err = cs.askEveryone(ctx, r, nil)
	return got, cs.unanswered(streams, got.answered), err
}

// unanswered returns the partitions of streams that still exist, except those of the answered groups.
func (cs *Consumers) unanswered(streams []*catalog.Stream, answered map[uint64]bool) (silent []api.SilentPartition) {
	state := cs.Catalog.State()
	for _, st := range streams {
		if now := state.Streams[st.ID]; now == nil || now.Deleted != 0 {
			continue
		}
		for i, p := range st.Partitions {
			if !answered[p.Group] {
				silent = append(silent, api.SilentPartition{Stream: st, Partition: uint32(i)})
			}
		}
	}
	return silent
}

// CheckRoom returns an error if full disks would keep a partition of the stream from storing a change.
func (cs *Consumers) CheckRoom(st *catalog.Stream, c *api.ConsumerChange) error {
	for n := range uint32(len(st.Partitions)) {
		changed := !c.Check && coversPartition(c, n)
		if err := cs.peers.CheckRoom(st, n); changed && err != nil {
			return env.Concerning(err, wire.About{Consumer: c.Name})
		}
	}
	return nil
}

// ChangeConsumer changes a consumer in its partitions; see engine.Caller.ChangeConsumer.
func (cs *Consumers) ChangeConsumer(ctx context.Context, change api.ConsumerChange) ([]api.ConsumerState, error) {
	got, err := cs.askEveryone(ctx, consumersRequest{Name: change.Name, Change: &change}, nil)
	if change.Check && change.PauseUntil != nil && slices.ContainsFunc(got.states, func(s State) bool { return s.Kafka }) {
		return nil, external.CannotPause(change.Name)
	}
	if errors.Is(err, raft.ErrNoPeer) && env.ToWire(err) == nil { // a refusal by another node says more
		err = &wire.Error{Code: wire.CodeNotLeader, Bits: wire.ErrorRetriable, RetryAfter: time.Second,
			Message: "a node that may lead a partition of the consumer does not answer: repeat the call"}
	}
	return got.described(), err
}

// Preview returns what a seek would do in the partitions that some servers lead, as far as they answer.
func (cs *Consumers) Preview(ctx context.Context, servers []raft.ServerID, change api.ConsumerChange) (all []api.ConsumerState) {
	change.Check = true
	for r := range peer.AskAll[[]State](ctx, cs.peers, servers, peer.AskConsumers, consumersRequest{Name: change.Name, Change: &change}) {
		for _, s := range r.Reply {
			s.Stream = cs.Catalog.State().Streams[s.StreamID]
			if s.Stream != nil {
				all = append(all, s.ConsumerState)
			}
		}
	}
	return all
}
