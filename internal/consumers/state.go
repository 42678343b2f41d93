package consumers

import (
	"cmp"
	"encoding/binary"
	"iter"
	"math"
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
)

const (
	version = 1
	// lossVersion is the version of a snapshot in which a consumer has lost records.
	lossVersion = 2
	// noteVersion is the version of a snapshot in which a door has noted something.
	noteVersion = 3
	// metadataVersion is the version of a snapshot in which a consumer is Committed.
	metadataVersion = 4
	// pauseVersion is the version of a snapshot in which a consumer has PausedUntil.
	pauseVersion = 5
	// sinceVersion is the version of a snapshot in which a consumer has Since.
	sinceVersion = 6
	// bindingVersion is the version of a snapshot in which a consumer has, or had, a Binding.
	bindingVersion = 7
	// fenceVersion is the version of a snapshot with a fence.
	fenceVersion = 8

	opConfigure = 1
	opDone      = 2
	opFailed    = 3
	opSeek      = 4
	opRemove    = 5
	opLost      = 6
	opTold      = 7
	opNoted     = 8
	opMark      = 9
	opNumbered  = 10
	opCommit    = 11
	opPause     = 12
	opSince     = 13
	opBind      = 14
	opFence     = 15
)

// State is what a partition remembers of its consumers. Only Apply, Skip and Restore change it.
type State struct {
	last   uint64 // the last ID that was given out
	bound  uint64 // how many IDs were given to consumers with a Binding
	fence  uint64
	byID   map[uint64]*Consumer
	byName map[string]*Consumer
}

// Fence returns the revision of its stream that a leader must know before it serves the partition.
func (s *State) Fence() uint64 { return s.fence }

// Consumer is what the partition remembers of one consumer. The caller must not change it.
type Consumer struct {
	ID     uint64
	Name   string
	Config wire.ConsumerConfig
	Floor  uint64 // the consumer has finished with all records below this offset
	Lost   uint64 // how many unfinished records retention has deleted
	Untold Range  // has the lost records of which no member knows yet

	// A door that delivers records by itself keeps these. The state does not look into them.
	Note string // the door's settings
	Mark string // the door's counters; a seek drops them

	Committed bool   // a client has committed an offset since the filters were set
	Metadata  string // what a client has stored with its last commit; a seek drops it

	PausedUntil int64 // no member gets records before this time, Unix ms
	Since       int64 // partitions that lack the consumer start it no later than at this time, Unix ms; 0: unknown

	Binding

	done   ranges    // above Floor
	failed []Failure // ascending, not done
}

// Failure says that Count records from Offset were delivered and not finished.
type Failure struct {
	Offset, Count uint64
	Deliveries    uint32
	Due           int64  // they may be delivered again at this time, Unix ms
	Rejected      bool   // they are not delivered again, but become dead letters
	Reason        string // what the worker said
	Number        uint64 // a door's number of the first delivery; 0: it has none
}

func (f *Failure) end() uint64 { return f.Offset + f.Count }

// Consumer returns the consumer with this name, or nil.
func (s *State) Consumer(name string) *Consumer {
	if c := s.byName[name]; c != nil && !c.Dormant {
		return c
	}
	return nil
}

// Consumers returns all consumers, in the order of their names.
func (s *State) Consumers() []*Consumer {
	return slices.SortedFunc(s.All(), func(a, b *Consumer) int { return cmp.Compare(a.Name, b.Name) })
}

// All yields all consumers, in any order.
func (s *State) All() iter.Seq[*Consumer] {
	return func(yield func(*Consumer) bool) {
		for _, c := range s.byID {
			if !c.Dormant && !yield(c) {
				return
			}
		}
	}
}

// Used reports whether there ever was a consumer.
func (s *State) Used() bool { return s.last%idGap > 0 }

// idGap is more IDs than the entries between two snapshots can give out.
const idGap = 1 << 32

// Skip takes the place of Apply for an entry that is lost. That entry may have given out IDs, so later consumers get IDs
// that no stored command has. They miss their stored acks, but never get those of another consumer.
func (s *State) Skip() { s.last += idGap }

// Left returns the ranges of [from, to) that are not done.
func (c *Consumer) Left(from, to uint64) (left []Range) {
	from = max(from, c.Floor)
	for _, r := range c.done {
		if from >= to {
			return left
		}
		if from < r.Start {
			left = append(left, Range{from, min(r.Start, to)})
		}
		from = max(from, r.End)
	}
	if from < to {
		left = append(left, Range{from, to})
	}
	return left
}

// Finished returns the ranges that are done, from an offset on.
func (c *Consumer) Finished(from uint64) (finished []Range) {
	if from < c.Floor {
		finished = append(finished, Range{from, c.Floor})
	}
	return append(finished, c.done.within(Range{from, math.MaxUint64})...)
}

// End returns the offset after the last record that is done.
func (c *Consumer) End() uint64 {
	if n := len(c.done); n > 0 {
		return c.done[n-1].End
	}
	return c.Floor
}

// Deliveries returns how many deliveries of a record have failed.
func (c *Consumer) Deliveries(offset uint64) uint32 {
	if f := c.failure(offset); f != nil {
		return f.Deliveries
	}
	return 0
}

// OldestFailure returns the failure of the oldest unfinished record of a queue that has one, from an offset on.
func (c *Consumer) OldestFailure(from uint64) (f Failure, ok bool) {
	i := slices.IndexFunc(c.failed, func(f Failure) bool { return f.end() > from })
	if i < 0 || c.Config.Kind != wire.KindQueue {
		return f, false
	}
	f = c.failed[i]
	f.Offset, f.Count = max(f.Offset, from), f.end()-max(f.Offset, from)
	return f, true
}

// Failures returns the failures, ascending.
func (c *Consumer) Failures() []Failure { return slices.Clone(c.failed) }

// Holder returns the member that last got the partition of a consumer with positions; "" if it is not known.
func (c *Consumer) Holder() string {
	if f := c.failure(math.MaxUint64 - 1); f != nil {
		return f.Reason
	}
	return ""
}

// unsettled returns whether the state has more to say of the records below to than that all are done.
func (c *Consumer) unsettled(to uint64) bool {
	hasRange := len(c.done) > 0 && c.done[0].Start <= to
	hasFailure := len(c.failed) > 0 && c.failed[0].Offset < to
	return hasRange || hasFailure
}

// Commands are commands for control entries. The zero value is empty.
type Commands struct {
	b    []byte
	full [][]byte // the entries before b
}

// maxEntry is about how many bytes of commands one entry has.
const maxEntry = 256 << 10

// Entries returns the data of the control entries, in order. There is none if there is no command.
func (c *Commands) Entries() [][]byte {
	if len(c.b) == 0 {
		return c.full
	}
	return append(c.full, c.b)
}

func (c *Commands) begin(op byte) {
	if len(c.b) >= maxEntry {
		c.full = append(c.full, c.b)
		c.b = nil
	}
	if len(c.b) == 0 {
		c.b = append(c.b, version)
	}
	c.b = append(c.b, op)
}

func (c *Commands) numbers(op byte, numbers ...uint64) {
	c.begin(op)
	for _, n := range numbers {
		c.b = binary.AppendUvarint(c.b, n)
	}
}

// Configure makes a consumer that begins at an offset. If there is one with this name, only its settings change.
func (c *Commands) Configure(name string, offset uint64, config *wire.ConsumerConfig) {
	c.begin(opConfigure)
	c.b = binary.AppendUvarint(appendString(c.b, name), offset)
	c.b = appendConfig(c.b, config)
}

// ConfigureNoted does what Configure does, and sets the consumer's Note.
func (c *Commands) ConfigureNoted(name string, offset uint64, config *wire.ConsumerConfig, note string) {
	c.begin(opNoted)
	c.b = binary.AppendUvarint(appendString(c.b, name), offset)
	c.b = appendString(appendConfig(c.b, config), note)
}

// Mark sets the consumer's Mark.
func (c *Commands) Mark(id uint64, mark string) {
	c.numbers(opMark, id)
	c.b = appendString(c.b, mark)
}

// Done notes that the consumer has finished with the records of r.
func (c *Commands) Done(id uint64, r Range) { c.numbers(opDone, id, r.Start, r.End-r.Start) }

// Failed notes a failure.
func (c *Commands) Failed(id uint64, f *Failure) {
	if f.Number == 0 {
		c.numbers(opFailed, id)
	} else {
		c.numbers(opNumbered, id, f.Number)
	}
	c.b = appendFailure(c.b, f, 0)
}

// Seek has the consumer begin again at an offset.
func (c *Commands) Seek(id, offset uint64) { c.numbers(opSeek, id, offset) }

// Commit sets the floor of a consumer with positions, forward or back, and its Metadata. If there is no consumer with this name, it makes one
// without filters. It does nothing to a queue.
func (c *Commands) Commit(name string, offset uint64, metadata string) {
	c.begin(opCommit)
	c.b = appendString(binary.AppendUvarint(appendString(c.b, name), offset), metadata)
}

// Pause sets PausedUntil of the consumer with this name.
func (c *Commands) Pause(name string, until int64) {
	c.begin(opPause)
	c.b = binary.AppendUvarint(appendString(c.b, name), uint64(until))
}

// Since sets Since of the consumer with this name.
func (c *Commands) Since(name string, since int64) {
	c.begin(opSince)
	c.b = binary.AppendUvarint(appendString(c.b, name), uint64(since))
}

// Fence sets State.Fence.
func (c *Commands) Fence(revision uint64) { c.numbers(opFence, revision) }

// Remove removes a consumer.
func (c *Commands) Remove(id uint64) { c.numbers(opRemove, id) }

// Grant notes that a member gets the partition of a consumer with positions: all unfinished records count as delivered to it.
func (c *Commands) Grant(id uint64, member string) {
	c.Failed(id, &Failure{Count: math.MaxUint64, Reason: member})
}

// Lost notes that retention has deleted so many unfinished records of r. It does not finish them.
func (c *Commands) Lost(id uint64, r Range, count uint64) {
	c.numbers(opLost, id, r.Start, r.End-r.Start, count)
}

// Told notes that a member knows of the lost records below an offset.
func (c *Commands) Told(id, below uint64) { c.numbers(opTold, id, below) }

// Apply applies the commands of a control entry. Error: ErrFormat. The state is then useless.
func (s *State) Apply(data []byte) error { return s.ApplyPlacing(data, func(_, _ *Consumer) {}) }

// ApplyPlacing is Apply, and calls placed for each consumer that Bind creates or Seek moves. before is the consumer
// before the seek, which has another ID, or nil.
func (s *State) ApplyPlacing(data []byte, placed func(c, before *Consumer)) error {
	d := decoder{b: data}
	if v := d.byte(); v != version {
		d.fail("commands of version %d, this binary reads %d", v, version)
	}
	for len(d.b) > 0 {
		switch op := d.byte(); op {
		case opConfigure:
			name := d.string()
			offset := d.number()
			config := d.config()
			if d.err == nil {
				s.configure(name, offset, config)
			}
		case opNoted:
			name := d.string()
			offset := d.number()
			config := d.config()
			note := d.string()
			if d.err == nil {
				if c := s.Consumer(name); c != nil {
					c.Binding = Binding{} // the door takes it over
				}
				s.configure(name, offset, config)
				s.byName[name].Note = note
			}
		case opCommit:
			name := d.string()
			offset := d.number()
			metadata := d.string()
			if d.err == nil {
				s.commit(name, offset, metadata)
			}
		case opPause:
			c := s.byName[d.string()]
			until := d.number()
			if d.err == nil && c != nil && c.Definition == 0 {
				c.PausedUntil = int64(until)
			}
		case opSince:
			c := s.byName[d.string()]
			since := d.number()
			if d.err == nil && c != nil {
				c.Since = int64(since)
			}
		case opBind:
			s.bind(&d, placed)
		case opFence:
			s.fence = d.number()
		case opMark:
			c := s.byID[d.number()]
			mark := d.string()
			if d.err == nil && c != nil {
				c.Mark = mark
			}
		case opNumbered:
			c := s.byID[d.number()]
			number := d.number()
			f := d.failure(0)
			f.Number = number
			if d.err == nil && c != nil {
				c.fail(f)
			}
		case opDone:
			c := s.byID[d.number()]
			start := d.number()
			count := d.number()
			if d.err == nil && c != nil && start+count >= start {
				c.finish(Range{start, start + count})
			}
		case opFailed:
			c := s.byID[d.number()]
			f := d.failure(0)
			if d.err == nil && c != nil {
				c.fail(f)
			}
		case opSeek:
			c := s.byID[d.number()]
			offset := d.number()
			if d.err == nil && c != nil {
				s.drop(c)
				s.add(&Consumer{Name: c.Name, Config: c.Config, Floor: offset, Lost: c.Lost, Note: c.Note, Committed: c.Committed,
					PausedUntil: c.PausedUntil, Since: c.Since, Binding: c.Binding})
				placed(s.byName[c.Name], c)
			}
		case opLost:
			c := s.byID[d.number()]
			start := d.number()
			length := d.number()
			count := d.number()
			possible := c != nil && start+length > start && c.Lost+count > c.Lost
			if d.err == nil && possible {
				c.Lost += count
				c.Untold = c.Untold.cover(Range{start, start + length})
			}
		case opTold:
			c := s.byID[d.number()]
			below := d.number()
			if d.err == nil && c != nil {
				c.Untold = c.Untold.from(below)
			}
		case opRemove:
			c := s.byID[d.number()]
			if d.err == nil && c != nil {
				s.drop(c)
			}
		default:
			d.fail("command %d", op)
		}
	}
	return d.err
}

func (s *State) configure(name string, offset uint64, config wire.ConsumerConfig) {
	if c := s.byName[name]; c != nil && c.Dormant {
		s.drop(c)
	}
	if c := s.byName[name]; c == nil {
		s.add(&Consumer{Name: name, Config: config, Floor: offset})
	} else if c.Definition == 0 {
		c.setConfig(config)
	}
}

func (c *Consumer) setConfig(config wire.ConsumerConfig) {
	c.Committed = c.Committed && slices.Equal(c.Config.Filters, config.Filters)
	c.Config = config
}

func (s *State) commit(name string, offset uint64, metadata string) {
	if s.Consumer(name) == nil {
		s.configure(name, offset, wire.ConsumerConfig{Kind: wire.KindPositions})
	}
	if c := s.byName[name]; c.Config.Kind == wire.KindPositions {
		c.Floor = offset
		c.Committed = true
		c.Metadata = metadata
		c.done = nil
		c.failed = nil
	}
}

// add gives c the next ID.
func (s *State) add(c *Consumer) {
	s.last++
	if c.Definition != 0 {
		s.bound++
	}
	c.ID = s.last
	s.put(c)
}

func (s *State) put(c *Consumer) {
	if s.byID == nil {
		s.byID = make(map[uint64]*Consumer)
		s.byName = make(map[string]*Consumer)
	}
	s.byID[c.ID], s.byName[c.Name] = c, c
}

func (s *State) drop(c *Consumer) {
	delete(s.byID, c.ID)
	delete(s.byName, c.Name)
}

// finish adds r to what is done, and raises the floor if r touches it.
func (c *Consumer) finish(r Range) {
	r.Start = max(r.Start, c.Floor)
	if r.Start >= r.End {
		return
	}
	if r.Start > c.Floor {
		c.done.add(r)
	} else {
		for c.Floor = r.End; len(c.done) > 0 && c.done[0].Start <= c.Floor; c.done = c.done[1:] {
			c.Floor = max(c.Floor, c.done[0].End)
		}
	}
	if len(c.done) == 0 {
		c.done = nil // most consumers have none, and there may be thousands of them
	}
	c.forget(r)
}

// forget removes the offsets of r from the failures.
func (c *Consumer) forget(r Range) {
	if len(c.failed) == 0 {
		return
	}
	i, _ := slices.BinarySearchFunc(c.failed, r.Start, func(f Failure, at uint64) int {
		if f.end() <= at {
			return -1
		}
		return 1
	})
	var left []Failure
	j := i
	for ; j < len(c.failed) && c.failed[j].Offset < r.End; j++ {
		f := c.failed[j]
		if f.Offset < r.Start {
			before := f
			before.Count = r.Start - f.Offset
			left = append(left, before)
		}
		if f.end() > r.End {
			f.Offset, f.Count = r.End, f.end()-r.End
			left = append(left, f)
		}
	}
	c.failed = slices.Replace(c.failed, i, j, left...)
	if len(c.failed) == 0 {
		c.failed = nil
	}
}

// fail notes f for those of its records that are not done.
func (c *Consumer) fail(f Failure) {
	c.forget(Range{f.Offset, f.end()})
	for at, end := c.Next(f.Offset), f.end(); at < end; at = c.Next(at) {
		part := f
		part.Offset = at
		until := end
		if i := c.done.after(at + 1); i < len(c.done) {
			until = min(end, c.done[i].Start)
		}
		part.Count = until - at
		i, _ := slices.BinarySearchFunc(c.failed, at, func(f Failure, at uint64) int { return cmp.Compare(f.Offset, at) })
		c.failed = slices.Insert(c.failed, i, part)
		at = until
	}
}

// Next returns the first offset at or above at that is not done.
func (c *Consumer) Next(at uint64) uint64 { return c.done.next(max(at, c.Floor)) }

// failure returns the failure of the record at offset, or nil.
func (c *Consumer) failure(offset uint64) *Failure {
	if len(c.failed) == 0 {
		return nil
	}
	i, _ := slices.BinarySearchFunc(c.failed, offset, func(f Failure, at uint64) int {
		if f.end() <= at {
			return -1
		}
		return 1
	})
	if i < len(c.failed) && c.failed[i].Offset <= offset {
		return &c.failed[i]
	}
	return nil
}
