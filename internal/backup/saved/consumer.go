// Package saved represents the state of one consumer in one partition, as a backup stores it. It does no I/O.
//
// The encoding is a snapshot of package consumers with exactly one consumer. A consumer with a Kafka commit does
// not use the field Mark, so the encoding stores its Group there, as JSON.
package saved

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"slices"

	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/proto/wire"
)

// Consumer has the fields of consumers.Consumer, but no ID.
type Consumer struct {
	Name        string
	Config      wire.ConsumerConfig
	Note        string // of a NATS consumer: its NATS name, a space, and its settings as JSON
	Committed   bool   // a client has committed an offset
	Group       Group  // only if Committed
	PausedUntil int64
	Since       int64
	Progress
}

// Group is what the coordinator knows of a Kafka group, and the partition does not.
type Group struct {
	Owner string  `json:",omitempty"` // the identity of the first member that committed
	ID    *[]byte `json:",omitempty"` // the group.id, if that is not the consumer's name
}

// Progress says how far a consumer is.
type Progress struct {
	Floor          uint64              // all offsets below it are acked or committed
	Done           []consumers.Range   // the acked offsets above Floor, ascending
	Failures       []consumers.Failure // ascending
	Failed         []consumers.Range   // the failed jobs, ascending; Floor and Done include them
	Reasons        []consumers.Reason  // of the failed jobs, the oldest first
	Lost           uint64              // how many records were deleted before the consumer had processed them
	Untold         consumers.Range     // the lost offsets of which no member has been notified yet
	Mark, Metadata string              // see consumers.Consumer
}

// Of copies a consumer. It leaves out which member of a consumer group has the partition, and the roster of a queue.
// Records that a redrive has reopened are unacked like any others.
func Of(c *consumers.Consumer) *Consumer {
	s := &Consumer{
		Name:      c.Name,
		Config:    c.Config,
		Note:      c.Note,
		Committed: c.Committed,
		Since:     c.Since,
		Floor:     c.Floor,
		Done:      c.Finished(c.Floor),
		Lost:      c.Lost,
		Untold:    c.Untold,
		Mark:      c.Counters(),
		Metadata:  c.Metadata,
	}
	s.PausedUntil = c.PausedUntil
	if c.Config.Kind == wire.KindQueue {
		s.Failures = c.Failures()
		s.Failed = c.FailedJobs(consumers.Range{End: math.MaxUint64})
		s.Reasons = c.Reasons()
	}
	return s
}

// Decode undoes Encode. Error: consumers.ErrFormat.
func Decode(b []byte) (*Consumer, error) {
	var state consumers.State
	if err := state.Restore(b); err != nil {
		return nil, err
	}
	all := state.Consumers()
	if len(all) != 1 {
		return nil, fmt.Errorf("%w: %d consumers instead of one", consumers.ErrFormat, len(all))
	}
	c := Of(all[0])
	// Only a Kafka group stores its Group in Mark. A NATS consumer, which has a Note, uses Mark itself.
	if c.Committed && c.Note == "" && json.Unmarshal([]byte(c.Mark), &c.Group) == nil {
		c.Mark = ""
	}
	return c, nil
}

// Encode returns the bytes that a backup stores.
func (c *Consumer) Encode() []byte { return c.state().Snapshot() }

// state returns a state that has only this consumer.
func (c *Consumer) state() *consumers.State {
	const id = 1 // the id that an empty state gives to its first consumer
	var commands consumers.Commands
	c.Create(&commands)
	c.Advance(&consumers.Consumer{ID: id}, &commands)
	if c.Group != (Group{}) {
		mark, _ := json.Marshal(c.Group) // it has no type that can fail
		commands.Mark(id, string(mark))
	}
	state := new(consumers.State)
	apply(state, &commands, c.Name)
	return state
}

// apply applies commands to state, and panics if one is invalid. name is for the panic's message.
func apply(state *consumers.State, commands *consumers.Commands, name string) {
	for _, entry := range commands.Entries() {
		if err := state.Apply(entry); err != nil {
			panic(fmt.Sprintf("saved: consumer %q: %v", name, err))
		}
	}
}

// Create appends to out the commands that create the consumer at the offset Start.
func (c *Consumer) Create(out *consumers.Commands) {
	if c.Note == "" {
		out.Configure(c.Name, c.Start(), &c.Config)
	} else {
		out.ConfigureNoted(c.Name, c.Start(), &c.Config, c.Note)
	}
	if c.Committed {
		out.Commit(c.Name, c.Floor, c.Metadata)
	}
	if c.PausedUntil != 0 {
		out.Pause(c.Name, c.PausedUntil)
	}
	if c.Since != 0 {
		out.Since(c.Name, c.Since)
	}
}

// Advance appends to out the commands that give the rest of the progress to the consumer that Create has made. It
// is idempotent.
func (p *Progress) Advance(to *consumers.Consumer, out *consumers.Commands) {
	p.AdvanceFailed(to, out)
	if p.Start() < p.Floor && to.Floor < p.Floor {
		out.Done(to.ID, consumers.Range{End: p.Floor})
	}
	p.advanceRest(to, out)
}

// advanceRest does what Advance does, except for the failed jobs.
func (p *Progress) advanceRest(to *consumers.Consumer, out *consumers.Commands) {
	for _, r := range p.Done {
		// Skip a range that the consumer has already acked completely, so that a repetition adds no command.
		if to.Next(r.Start) < r.End {
			out.Done(to.ID, r)
		}
	}
	known := to.Failures()
	for i, f := range p.Failures {
		at, found := slices.BinarySearchFunc(known, f.Offset, func(k consumers.Failure, offset uint64) int {
			return cmp.Compare(k.Offset, offset)
		})
		if !found || known[at] != f {
			out.Failed(to.ID, &p.Failures[i])
		}
	}
	if p.Mark != "" {
		out.Mark(to.ID, p.Mark)
	}
	switch {
	case p.Lost <= to.Lost: // the consumer has already counted these losses
	case p.Untold.Empty(): // Lost needs a range, so it gets a dummy one, which Told then clears
		out.Lost(to.ID, consumers.Range{End: 1}, p.Lost-to.Lost)
		out.Told(to.ID, 1)
	default:
		out.Lost(to.ID, p.Untold, p.Lost-to.Lost)
	}
}

// Unacked returns how many offsets are not acked, up to the last one that was acked or delivered. It leaves out
// those that recoveries have skipped.
func (c *Consumer) Unacked(skipped ...offsets.Range) (count uint64) {
	now := c.state().Consumer(c.Name)
	end := now.End()
	for _, f := range c.Failures {
		end = max(end, f.Offset+f.Count)
	}
	for _, r := range now.Left(now.Floor, end) {
		count += offsets.Skipped(skipped).Records(r.Start, r.End)
	}
	return count
}

// Truncate forgets the progress from an offset on, because new records will get these offsets. It does not change Mark.
func (p *Progress) Truncate(end uint64) {
	if p.Floor > end {
		p.Floor = end
		p.Metadata = ""
	}
	p.Done = slices.DeleteFunc(p.Done, func(r consumers.Range) bool { return r.Start >= end })
	for i := range p.Done {
		p.Done[i].End = min(p.Done[i].End, end)
	}
	p.Failures = slices.DeleteFunc(p.Failures, func(f consumers.Failure) bool { return f.Offset >= end })
	for i, f := range p.Failures {
		p.Failures[i].Count = min(f.Count, end-f.Offset)
	}
	p.Untold.End = min(p.Untold.End, end)
	p.RemoveFailed(offsets.Set{{Start: end, End: math.MaxUint64}})
}

// Rewind gives the consumer the progress that it had earlier. It never acks a record that is unacked now. After a
// seek backwards, for example, the earlier progress has such acks, and Rewind then keeps only the lower Floor,
// and the failed jobs of both below it.
func (c *Consumer) Rewind(earlier Progress) {
	now := c.state().Consumer(c.Name)
	unacked := func(r consumers.Range) bool { return now.Next(r.Start) < r.End }
	if earlier.Floor > c.Floor || slices.ContainsFunc(earlier.Done, unacked) {
		earlier = Progress{Floor: min(earlier.Floor, c.Floor), Failed: earlier.Failed, Reasons: earlier.Reasons}
		earlier.addFailed(c.Progress)
		earlier.RemoveFailed(offsets.Set{{Start: earlier.Floor, End: math.MaxUint64}})
	}
	c.Progress = earlier
}
