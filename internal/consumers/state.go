package consumers

import (
	"cmp"
	"iter"
	"math"
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
)

const (
	version = 1 // of commands, and of the simplest snapshot
	// lossVersion is the version of a snapshot in which a consumer has lost records.
	lossVersion = 2
	// noteVersion is the version of a snapshot in which the NATS front end has noted something.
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
	// startsVersion is the version of a snapshot with starts.
	startsVersion = 9
	// jobsVersion is the version of a snapshot in which a queue has failed jobs, discards them, or was redriven.
	jobsVersion = 10

	// The codes of the commands; see the package comment.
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
	opStart     = 16

	opKeep       = 17
	opFinish     = 18
	opRedrive    = 19
	opReopen     = 20
	opDiscard    = 21
	opLoseFailed = 22
)

// State is the replicated state of the consumers of a partition. Only Apply, Skip and Restore change it.
type State struct {
	last   uint64  // the last ID that was given out
	bound  uint64  // how many IDs were given to consumers with a Binding
	fence  uint64  // see Fence
	starts []start // ascending; see Start
	byID   map[uint64]*Consumer
	byName map[string]*Consumer
}

// Fence returns the revision of its stream that a leader must know before it serves the partition.
func (s *State) Fence() uint64 { return s.fence }

// Consumer is the replicated state of one consumer in one partition. The caller must not change it.
type Consumer struct {
	ID     uint64
	Name   string
	Config wire.ConsumerConfig
	Floor  uint64 // the consumer has processed all records below this offset
	Lost   uint64 // how many unprocessed records retention has deleted
	Untold Range  // covers the lost records that no member has been told about yet

	// The NATS front end, which delivers records by itself, keeps these. The state does not look into them.
	Note string // the NATS front end's settings
	Mark string // the NATS front end's counters; a seek drops them

	Committed bool   // a client has committed an offset since the filters were set
	Metadata  string // what a client has stored with its last commit; a seek drops it

	PausedUntil int64 // no member gets records before this time, Unix ms
	Since       int64 // partitions that lack the consumer start it no later than at this time, Unix ms; 0: unknown

	Binding

	done   ranges    // the processed records above Floor; no range touches Floor
	failed []Failure // ascending, without overlap; all at or above Floor, and none in done
	jobs   failedJobs
}

// Failure says that Count records from Offset were delivered and not finished.
type Failure struct {
	Offset, Count uint64
	Deliveries    uint32
	Due           int64  // they may be delivered again at this time, Unix ms
	Rejected      bool   // they are not delivered again, but become dead letters
	Reason        string // what the worker said
	Number        uint64 // the NATS front end's number of the first delivery; 0: it has none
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

// Used reports whether there ever was a consumer. The remainder leaves out the IDs that Skip has jumped over.
func (s *State) Used() bool { return s.last%idGap > 0 }

// idGap is larger than the number of IDs that the entries between two snapshots can assign.
const idGap = 1 << 32

// Skip is called instead of Apply for an entry that is lost. That entry may have assigned IDs, so this replica could
// number later consumers differently from the stored commands. Skip jumps to IDs that no stored command has. These
// consumers then miss their stored acks, but never get those of another consumer.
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
	start := max(f.Offset, from)
	f.Count = f.end() - start
	f.Offset = start
	return f, true
}

// Failures returns the failures, ascending.
func (c *Consumer) Failures() []Failure { return slices.Clone(c.failed) }

// Holder returns the member that last got the partition of a consumer group; "" if it is not known. The group stores
// it as the Reason of one failure that covers all later offsets.
func (c *Consumer) Holder() string {
	if f := c.failure(math.MaxUint64 - 1); f != nil {
		return f.Reason
	}
	return ""
}

// unsettled reports whether the state has done ranges or failures below an offset. Raising the floor to that offset
// would remove them, and so make the state smaller.
func (c *Consumer) unsettled(to uint64) bool {
	hasRange := len(c.done) > 0 && c.done[0].Start <= to
	hasFailure := len(c.failed) > 0 && c.failed[0].Offset < to
	return hasRange || hasFailure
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
