package consume

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
)

// consumersRequest asks a node about the consumers in the partitions that it leads, or changes one there. By default
// the answer describes the consumers. At most one of Change, Redriven, Groups and First is set, and asks for something
// else. ask.go has the side of the sender.
type consumersRequest struct {
	Name   string              `json:"name,omitempty"` // empty: all
	Change *api.ConsumerChange `json:"change,omitempty"`

	// Range limits a request for all consumers.
	Range   api.ConsumerRange `json:"range,omitzero"`
	through string            // the last name on the page; see lastOfPage

	Stamp Stamp `json:"stamp,omitzero"` // the version of the catalog that the answering node must have
	// Routine accepts less exact counts. Every node sends such requests periodically, so they must be cheap.
	Routine bool `json:"routine,omitempty"`

	// Redriven names a queue that has no dead letters left, so that the node forgets its count of them. The answer has
	// no states.
	Redriven *api.Redrive `json:"redriven,omitempty"`

	// Watched marks the request of a background check, whose answer leaves out most idle Kafka groups. InUse names the
	// Kafka groups that have members, and so are not idle. See kafkaidle.go.
	Watched bool     `json:"watched,omitempty"`
	InUse   []string `json:"in_use,omitempty"`

	// Groups asks only for the names and settings of consumer groups and queues, without their lag.
	Groups bool `json:"groups,omitempty"`

	// First is the ID of a stream. The node answers only with the consumers of its partition 0, if it leads that.
	First uint64 `json:"first,omitempty"`
	// Count, with First, asks only for the number of NATS consumers.
	Count bool `json:"count,omitempty"`
}

// routineBytes is how many bytes of records a node may read to count the lag for a routine request.
const routineBytes = 1 << 20

// consumersAndLeads answers a consumersRequest from another node. Unless r has First or Change, it appends a trailer: a
// State that describes no consumer, and lists the partitions that the answer covers. From it, the sender can tell a
// partition without consumers from one that has not answered.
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
	behind := make(map[replica.Key]bool) // partitions that lag behind the catalog count as not answering
	for p := range cs.Led {
		switch part := p.part; {
		case r.Routine:
			// A routine request must be cheap, so it does not wait for the catalog.
			leading = append(leading, part)
		case p.AwaitCatalog(ctx, r.Name) != nil:
			behind[replica.Key{Stream: part.Stream().ID, Number: part.Number}] = true
		case r.Name == "" || !p.Inherits() || p.inCatalog(r.Name):
			// A new partition that still copies Kafka groups from partition 0 is left out: it would miss a change.
			leading = append(leading, part)
		}
	}
	r.through = cs.lastOfPage(r.Range)
	states, err := cs.consumersHere(r)
	states = slices.DeleteFunc(states, func(s State) bool {
		return behind[replica.Key{Stream: s.StreamID, Number: s.Partition}]
	})
	leads := make([]uint64, 0, len(leading))
	for _, part := range leading {
		if part.Raft.IsLeader() {
			// The node still leads. If it had lost the leadership meanwhile, states could lack the partition's
			// consumers.
			leads = append(leads, part.Group)
		}
	}
	trailer := State{Leads: leads, Through: r.through}
	if !r.Groups {
		trailer.Coordinated = cs.Readers(r.Name)
	}
	return append(states, trailer), err
}

// consumersHere returns the states of the consumers that r asks for, in the partitions that this node leads. If r has a
// change, it applies the change there.
func (cs *Consumers) consumersHere(r consumersRequest) (all []State, err error) {
	if r.First != 0 {
		p, err := cs.replicas.FindLed(r.First, 0)
		if err != nil {
			return nil, err
		}
		if r.Count {
			return []State{{NATSCount: new(len(Of(p).Notes()))}}, nil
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
	cs.idleKafkaGroups.use(time.Now(), r.InUse...)
	// Each budget is how many bytes of records this request may still read for one purpose.
	lagBudget := int64(CountBytes)
	oldestBudget := int64(oldestBytes)
	sampleBudget := int64(sampleBytes)
	coversAll := r.Name == "" && r.Range.After == "" && r.through == ""
	if r.Change != nil {
		lagBudget = previewBytes
	} else if r.Routine {
		lagBudget = routineBytes
	}
	var unmoved unmovedStates
	for _, p := range cs.replicas.Partitions.All() {
		leads := !p.Gone.Load() && p.Raft.IsLeader()
		unconcerned := r.Change != nil && !concerns(r.Change, p)
		if !leads || unconcerned || !r.Range.HasStream(p.Stream().ID) {
			continue
		}
		if r.Change != nil {
			changed, err := Of(p).change(r.Change, &lagBudget)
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
			const maxIdleGroups = 1
			states, idle = Of(p).splitStates(maxIdleGroups, nil)
		default:
			onPage := func(name string) bool { return r.Range.HasName(name, r.through) }
			states, idle = Of(p).splitStates(math.MaxInt, onPage)
		}
		Of(p).CountLag(idle, false, new(int64), new(int64)) // with empty budgets, it does not read the log
		Of(p).CountLag(states, coversAll, &lagBudget, &oldestBudget)
		Of(p).pace.addProgress(states, time.Now())
		Of(p).inspectBacklogs(states, &oldestBudget)
		if r.Watched {
			Of(p).sampleMatch(states, &sampleBudget)
		}
		now := time.Now()
		for s := range eachConsumer(states) {
			if s.unmoved() {
				Of(p).addUnmovedIdle(s, now)
			}
			if s.unmoved() && r.Name == "" {
				unmoved.add(s)
			} else {
				all = append(all, *s)
			}
		}
		all = append(all, idle...)
	}
	all = append(all, unmoved.states...)
	if c := r.Change; c != nil && movesAll(c) {
		cs.NoteMoved(c.Name, c.Streams)
	}
	return all, nil
}
