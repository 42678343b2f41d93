package raft

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/internal/pacing/bulk"
	"github.com/tidewire/tidewire/storage"
)

// PartitionConfig describes one replica of a partition. A zero field means its default.
type PartitionConfig struct {
	// These fields are passed to the partition's group. GroupConfig describes them.
	ID          uint64
	Server      ServerID
	Log         *storage.Log
	Stable      *Stable
	Logger      *zap.Logger
	Fatal       func(error)
	Peers       Transport
	Voters      []ServerID
	Join        bool
	Full        func() bool
	Room        func(bytes int64) bool
	Joining     func() bool
	GoodCopy    func(from, to storage.Offset) storage.Offset
	Holders     func(ctx context.Context, members []Member) ([]ServerID, error)
	Damaged     func(*storage.CorruptError)
	Learners    *Throttle
	Bulk        *bulk.Gate
	ReadersWait func() bool

	// Grace is how long tombstones are kept. It applies from the start until the first call of Partition.Settle, which
	// sets a new value. Zero if the partition has never dropped tombstones.
	Grace time.Duration

	// Lost reports whether no replica has a good copy of a record, so that its id can be published again. It must not
	// block, and may be nil.
	Lost func(storage.Offset) bool

	// Committed receives the batches that Publish accepted, when they are committed or have failed (then Err is set).
	// Each commit causes one call with all batches of the entry. Committed must not keep the slice done, and must not
	// block. The partition makes one call at a time, from goroutines of its own, never from within Publish. After Fatal
	// was called, every batch is answered with Err set. Required.
	Committed func(done []*Pending)
	// Advanced is called after the high watermark moved. It is called before Committed, so that waiting readers get the
	// records as early as possible. It must not block. Default: none.
	Advanced func()
	// SourcesDue is called when the progress of the partition's Inputs should be queried: a batch waits for it, or many
	// records have been pinned. It must not block or call the partition. Default: none.
	SourcesDue func()
	// Leadership is called when this node begins to accept publishes, and when it stops. It must not block. Default:
	// none.
	Leadership func(leading bool, term storage.Term)
	// Attachment is replicated together with the partition. Default: none; the partition then refuses control entries
	// and their state.
	Attachment Attachment
	// Older has records before the start of the log. What it has must follow from the state of the Attachment. Default:
	// none.
	Older Older
	// Observer receives measurements of the partition. Default: none.
	Observer Observer
	// Budget limits how many bytes are queued and in flight on the whole node. Default: no limit.
	Budget *Budget
	// QueueBytes is how many bytes may wait in this partition. Default 32 MiB; at least MaxEntryBytes. A large queue
	// adds latency, and a small one refuses bursts. If it is smaller than the 16 MiB that one connection may have in
	// flight, a single producer must send most of its batches twice (with records of 1 KiB, throughput falls to a
	// third).
	QueueBytes int64
	// InFlight is how many entries may be in raft's hands at a time. Default 1; at most MaxInFlight. With one, the next
	// entry is filled while the current one is synced, and so gets as large as possible. With more, raft's main
	// goroutine may sync the next entry before it commits the current one, which then waits for two syncs. More entries
	// follow while these wait only for far replicas.
	InFlight int
	// Clock returns the time that records are stamped with. Default time.Now.
	Clock func() time.Time
	// These are timers of the group; see GroupConfig.
	HeartbeatTimeout, ElectionTimeout, CommitTimeout, LeaderLease time.Duration
}

// MaxInFlight is the largest PartitionConfig.InFlight.
const MaxInFlight = 4

func (c PartitionConfig) withDefaults() PartitionConfig {
	if c.Advanced == nil {
		c.Advanced = func() {}
	}
	if c.SourcesDue == nil {
		c.SourcesDue = func() {}
	}
	if c.Leadership == nil {
		c.Leadership = func(bool, storage.Term) {}
	}
	if c.Attachment == nil {
		c.Attachment = noAttachment{}
	}
	if c.QueueBytes == 0 {
		c.QueueBytes = 32 << 20
	}
	if c.InFlight == 0 {
		c.InFlight = 1
	}
	if c.Clock == nil {
		c.Clock = time.Now
	}
	if c.Logger == nil {
		c.Logger = zap.NewNop()
	}
	return c
}

// Validate returns an error for every invalid field. StartGroup checks the fields of the group.
func (c PartitionConfig) Validate() error {
	var errs []error
	if c.Committed == nil {
		errs = append(errs, errors.New("raft: Committed is required"))
	}
	c = c.withDefaults()
	if c.QueueBytes < MaxEntryBytes {
		errs = append(errs, fmt.Errorf("raft: QueueBytes must be at least %d", MaxEntryBytes))
	}
	if c.InFlight < 1 || c.InFlight > MaxInFlight {
		errs = append(errs, fmt.Errorf("raft: InFlight must be 1 to %d", MaxInFlight))
	}
	return errors.Join(errs...)
}
