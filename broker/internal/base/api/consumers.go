package api

import (
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/proto/wire"
)

// ConsumerChange moves, pauses or removes a consumer, or rejects one of its records.
type ConsumerChange struct {
	Name string
	// ID is that of a consumer in the catalog, unless the change IsLocal. With an ID, Streams may be nil for all.
	ID         uint64 `json:",omitempty"`
	Remove     bool
	Reject     *Reject `json:",omitempty"`
	PauseUntil *int64  `json:",omitempty"` // Unix ms; 0 resumes the consumer
	Start      wire.Start
	Check      bool     // change nothing
	Except     []string `json:",omitempty"` // a seek does not count the records that match these filters
	Streams    []uint64 // only in these streams
	Partition  *uint32  // only in this partition of the streams; nil: in all
	// Authorized has the scopes of the consumer for which the caller was authorized. A leader leaves the consumer alone
	// if its scope has changed since.
	Authorized []scope.Consumer `json:",omitempty"`
}

// IsLocal reports whether the change concerns only the progress in one partition.
func (c *ConsumerChange) IsLocal() bool { return c.Partition != nil || c.Start.From == wire.FromOffset }

// DeletedOf returns the deleted streams that a consumer would read again, unless a new stream has taken their name.
func DeletedOf(state *catalog.State, c *definitions.Consumer) (streams []*catalog.Stream) {
	for _, st := range state.Streams {
		if st.Deleted != 0 && state.Stream(st.Name) == nil && c.Reads(st.ForConsumers()) {
			streams = append(streams, st)
		}
	}
	return streams
}

// SilentPartition is a partition without a leader that answers.
type SilentPartition struct {
	Stream    *catalog.Stream
	Partition uint32
}

// ConsumerState is what the leader of a partition says about one consumer. Its JSON leaves out zeros, because decoding
// is most of the cost of a list.
type ConsumerState struct {
	Name      string
	Config    wire.ConsumerConfig
	Stream    *catalog.Stream `json:",omitzero"`
	Partition uint32          `json:",omitzero"`
	Members   []string        `json:",omitzero"`
	Owner     string          `json:",omitzero"` // of a consumer group
	// Stalled is for how long the owner has had records and committed none. It is 0 if the owner makes progress, and
	// can be MembersPaused.
	Stalled           time.Duration `json:",omitzero"`
	Floor             uint64        `json:",omitzero"` // all records below this offset are processed
	Above             uint64        `json:",omitzero"` // how many records above Floor are processed
	InFlight, Waiting uint64        `json:",omitzero"` // records of a queue
	Start, High       uint64        `json:",omitzero"` // the log start and the high watermark of the partition
	Left              uint64        `json:",omitzero"` // the lag: unprocessed records that match the filters
	AtMost            bool          `json:",omitzero"` // Left is an upper limit
	Counted           bool          `json:",omitzero"` // Left is known; nodes of 0.3.0 check that
	Bytes             uint64        `json:",omitzero"` // an estimate of the lag in bytes
	// Oldest is when the broker got the first unprocessed record, plus OldestDelay, in Unix ms. It is 0 if that is not
	// known, or there is none.
	Oldest int64 `json:",omitzero"`
	// Speed is how many records a second it processes, including those that its filters leave out.
	Speed         float64       `json:",omitzero"`
	Idle          time.Duration `json:",omitzero"`  // it has had unfinished records for so long and finished none
	To            uint64        `json:",omitzero"`  // after a move: the new position
	Moved         *Moved        `json:",omitempty"` // after a move
	Rejected      *Rejected     `json:",omitempty"` // after a Reject; nil if the queue has no such unfinished record
	Lost          uint64        `json:",omitzero"`  // unfinished records that retention has deleted
	Failed        uint64        `json:",omitzero"`  // the failed jobs of a queue
	CanKeepFailed bool          `json:",omitzero"`  // see adminv1.QueueSettings
	FullOfFailed  bool          `json:",omitzero"`  // it is Full because of its failed jobs
	Full          bool          `json:",omitzero"`  // a queue takes no later records until some are finished

	// The fields below are those of adminv1.ConsumerPartition.
	OldestRecord *UnfinishedRecord `json:",omitempty"`
	NewestFailed *UnfinishedRecord `json:",omitempty"`
	PositionIdle time.Duration     `json:",omitempty"`
	Crowding     float64           `json:",omitempty"`
	SinceLost    *time.Duration    `json:",omitempty"`
	LostAtLeast  uint64            `json:",omitempty"`
	Rejoining    bool              `json:",omitempty"`
	PausedUntil  int64             `json:",omitempty"` // Unix ms
	Halted       string            `json:",omitempty"`
	Delayed      uint64            `json:",omitempty"`
	NextDue      int64             `json:",omitempty"` // Unix ms
	OldestDelay  int64             `json:",omitempty"` // ms
	LongestDelay int64             `json:",omitempty"` // ms

	DeliverTo string `json:",omitempty"` // the subject of a push consumer

	// Others has the totals of the stream's other partitions in which the consumer has not moved. It is set only in an
	// answer about all consumers that would be too long with a state for each partition.
	Others OtherPartitions `json:",omitzero"`

	// Readers says that some Members are in a Kafka group. For its meaning without Members, see Unwatched.
	Readers bool `json:"-"`
}

// OtherPartitions adds up the fields of ConsumerState with the same names.
type OtherPartitions struct {
	Count             uint32
	Left, Bytes, Lost uint64
	AtMost            bool
	Oldest            int64
}

// Add adds one partition.
func (o *OtherPartitions) Add(s *ConsumerState) {
	o.Count++
	o.Left += s.Left
	o.Bytes += s.Bytes
	o.Lost += s.Lost
	o.AtMost = o.AtMost || s.AtMost
	if s.Oldest != 0 && (o.Oldest == 0 || s.Oldest < o.Oldest) {
		o.Oldest = s.Oldest
	}
}

// MembersPaused is ConsumerState.Stalled if the owner of the partition has paused it, or all workers of a queue have.
const MembersPaused time.Duration = -1

// Scope returns what the consumer reads and writes.
func (c *ConsumerState) Scope() scope.Consumer {
	return scope.Consumer{Reads: c.Config.Filters, DeadLetter: c.Config.DeadLetter, DeliverTo: c.DeliverTo}
}

// UnfinishedRecord describes a consumer's oldest unprocessed record. adminv1.UnfinishedRecord documents the fields.
type UnfinishedRecord struct {
	Offset    uint64
	Subject   string
	Key       []byte
	Failures  uint32
	LastError string
	Rejected  bool
}

// Moved counts the records that a move repeats and skips.
type Moved struct {
	Repeated, Skipped uint64
	AtMost            bool // the numbers are upper limits
	Excepted          bool `json:",omitempty"` // the node has followed ConsumerChange.Except, which 0.3.0 ignores
}

// Unfinished returns the number of records that the consumer has left, with those that its filters leave out.
func (c *ConsumerState) Unfinished() uint64 {
	first := max(c.Floor, c.Start)
	if first >= c.High {
		return 0
	}
	return c.High - first - min(c.Above, c.High-first)
}

// Reject names the record of a queue that becomes a dead letter or a failed job.
type Reject struct {
	Offset uint64
	Reason string
}

// Rejected describes the record that a Reject has named.
type Rejected struct {
	Subject    string
	Deliveries uint32 // that have failed
	Kept       bool   `json:",omitempty"` // it becomes a failed job
}

// Unwatched reports whether the state is that of an idle Kafka group which its node leaves out of background checks,
// because it has very many of them. Only such a state has Readers and no Members.
func (c *ConsumerState) Unwatched() bool { return c.Readers && len(c.Members) == 0 }
