package raft

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// proposer accepts entries for raft. It is a Group, or a simulated one in tests.
type proposer interface {
	submit(data []byte, w waiter) error
	notLeader() error
	Quorum() (quorum, voters uint8)
	Failed() error
}

// Partition is one replica of a partition. Its group's log holds the data. On the
// leader, it also collects batches into entries. It is safe for concurrent use.
type Partition struct {
	cfg      PartitionConfig
	group    *Group
	proposer proposer // the group, or a simulated one in tests
	logger   *zap.Logger

	highWatermark atomic.Uint64
	tracksKeys    atomic.Bool // a copy of keys.on, for readers without mu
	logStart      atomic.Uint64
	restored      atomic.Uint64 // how often the state was restored from a snapshot
	aging         aging         // the age of records, independent of wall clocks (partition_age.go)

	mu     sync.Mutex // held only briefly, never while waiting; Publish takes it on event loops
	idle   *sync.Cond // uses mu; signalled when nothing is queued or in flight
	closed bool
	term   storage.Term   // the term in which this node accepts publishes; 0 if it does not
	number uint64         // number of the last entry that was sealed in that term
	stamp  int64          // time of the last entry that was sealed or applied, Unix ms
	tail   storage.Offset // offset of the next record that Enqueue accepts in this term

	// A batch is copied into the entry open (nil if there is none). If that entry has no room, it moves to full. These
	// entries are the queue, and queued is the size of their batches in bytes. An entry that leaves the queue is sealed
	// (it gets its header), is given to raft, and stays in inFlight until it is applied.
	full   []*outgoing
	open   *outgoing
	queued int64

	inFlight []*outgoing          // ordered by number
	pace     pace                 // allows more entries in flight if the replicas are far away
	wait     producerWait         // delays the next entry, so that more batches can join it
	turn     turn                 // the permission to write a large entry
	flights  map[uint64]*flight   // the batches that are queued or in flight, by producer
	claimed  map[wire.ID]struct{} // ids of records that are queued or in flight

	nextIDWarning int64 // the earliest time for the next warning about a full id window, in Unix ms

	keys    recentKeys    // for conditions on keys
	inputs  inputs        // for records with a source
	size    sizeHint      // the expected size of the next entry
	latency time.Duration // average time of recent entries, from seal to apply

	retry *time.Timer // resubmits entries that raft refused because of a leadership transfer

	spare       []*outgoing // for reuse
	spareFlight []*flight

	answers   []*Pending // to be passed to Committed by the answering goroutine
	answering bool
	answerMu  sync.Mutex // held during a call of Committed, so that there is one at a time; never taken while holding mu

	trimming   bool // a goroutine is running Partition.trim
	background sync.WaitGroup

	// Only the FSM goroutine changes state, and it holds mu for that. It reads state without mu.
	state *partitionState
	// Only the FSM goroutine uses these.
	sequences []sequenceRun
	sums      []batchSum // checksums of the batches in sequences
	done      []*Pending
}

// StartPartition starts one replica. The high watermark begins at the last record that the log proves to be committed.
// The partition accepts publishes once this node leads.
//
// It returns the errors of StartGroup.
func StartPartition(cfg PartitionConfig) (*Partition, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	p := newPartition(cfg)
	_, err := StartGroup(GroupConfig{
		ID:               cfg.ID,
		Server:           cfg.Server,
		Log:              cfg.Log,
		Stable:           cfg.Stable,
		Machine:          partitionMachine{p},
		Logger:           cfg.Logger,
		Fatal:            cfg.Fatal,
		Peers:            cfg.Peers,
		Voters:           cfg.Voters,
		Join:             cfg.Join,
		Full:             cfg.Full,
		Damaged:          cfg.Damaged,
		Room:             cfg.Room,
		Joining:          cfg.Joining,
		Holders:          cfg.Holders,
		GoodCopy:         cfg.GoodCopy,
		Learners:         cfg.Learners,
		Bulk:             cfg.Bulk,
		ReadersWait:      cfg.ReadersWait,
		Leadership:       p.leadership,
		Observer:         cfg.Observer,
		HeartbeatTimeout: cfg.HeartbeatTimeout,
		ElectionTimeout:  cfg.ElectionTimeout,
		CommitTimeout:    cfg.CommitTimeout,
		LeaderLease:      cfg.LeaderLease,
		rule:             partitionRule{},
		ready: func(g *Group) {
			p.group = g
			p.proposer = g
			g.grace.Store(int64(cfg.Grace))
		},
		wrote: p.afterWrite,
	})
	if err != nil {
		if p.group != nil {
			p.group.end(err) // the goroutine trim may be waiting for the group's context
		}
		p.background.Wait()
		return nil, err
	}
	if !p.group.Repairing() { // the repair may truncate the log
		p.raiseHighWatermark(committedEnd(cfg.Log))
	}
	return p, nil
}

func newPartition(cfg PartitionConfig) *Partition {
	cfg = cfg.withDefaults()
	p := &Partition{
		cfg:     cfg,
		logger:  cfg.Logger.WithLazy(zap.Uint64("group", cfg.ID)),
		flights: make(map[uint64]*flight),
		state:   &partitionState{table: newProducerTable(defaultLimits)},
	}
	p.idle = sync.NewCond(&p.mu)
	return p
}

// committedEnd returns the offset after the last record that the log itself
// proves to be committed, by a snapshot or by the commit hint of a later entry.
func committedEnd(log *storage.Log) storage.Offset {
	b := log.Bounds()
	end := b.Start
	if infos := log.Snapshots(); len(infos) > 0 {
		end = max(end, infos[len(infos)-1].Offset)
	}
	if hint := min(b.CommitHint, b.Last); hint >= b.First && hint > 0 {
		if h, err := log.Header(hint); err == nil {
			end = max(end, h.Base+storage.Offset(h.Records))
		}
	}
	return end
}

// Group returns the partition's Raft group.
func (p *Partition) Group() *Group { return p.group }

// Log returns the partition's log, for reading.
func (p *Partition) Log() *storage.Log { return p.cfg.Log }

// Cool frees memory if the partition is idle: entries that the log keeps in
// memory (see storage.Log.Cool), and the spare buffer for the next large entry.
func (p *Partition) Cool() {
	p.cfg.Log.Cool()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.open == nil && len(p.inFlight) == 0 {
		p.size.spare = nil
		p.inputs.checked = nil
	}
}

// Reader returns a reader that starts at an offset. Records at or above the
// high watermark are not committed, so pass HighWatermark as the limit of Next.
//
// It also returns records that PartitionConfig.Older has. Reading those may take long.
func (p *Partition) Reader(from storage.Offset) *storage.Reader {
	r := p.cfg.Log.Reader(from)
	if p.cfg.Older != nil { // an interface with a nil pointer would not be nil
		r.Older = p.cfg.Older
	}
	return r
}

// HighWatermark returns the first offset that is not committed yet, as far as this replica knows.
func (p *Partition) HighWatermark() storage.Offset { return storage.Offset(p.highWatermark.Load()) }

// Tail returns the offset after the last record that is committed, or that this leader has accepted.
func (p *Partition) Tail() storage.Offset {
	p.mu.Lock()
	defer p.mu.Unlock()
	return max(p.tail, p.state.end)
}

// LogStart returns the first offset that retention has kept. Older records may still be on disk for a while.
func (p *Partition) LogStart() storage.Offset {
	if p.cfg.Older != nil {
		if first, ok := p.cfg.Older.First(); ok {
			return min(first, p.LocalStart())
		}
	}
	return p.LocalStart()
}

// LocalStart returns the first offset that the log of this replica keeps. PartitionConfig.Older may have records before
// it.
func (p *Partition) LocalStart() storage.Offset { return storage.Offset(p.logStart.Load()) }

// Older is a source of records that the replicas have deleted because they are stored elsewhere, as in tiered storage.
type Older interface {
	storage.Older
	// First returns the first offset; ok is false if there are no records. It never blocks.
	First() (first storage.Offset, ok bool)
}

// Restored returns how often the partition's state was restored from a snapshot. If the number changes, the log may
// have been replaced by that of another replica.
func (p *Partition) Restored() uint64 { return p.restored.Load() }

// LastTime returns the time of the last record that this replica has applied, Unix milliseconds. It never goes back,
// and is the same on every replica. It may be far in the future, so StoredAt decides about the age of records.
func (p *Partition) LastTime() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.state.time
}

// IsLeader reports whether this node accepts publishes.
func (p *Partition) IsLeader() bool { return p.group.IsLeader() }

// Leading returns a channel that is closed while this node accepts publishes (see Group.Leading).
func (p *Partition) Leading() <-chan struct{} { return p.group.Leading() }

// Leader returns the leader ("" if none is known) and the current term.
func (p *Partition) Leader() (ServerID, storage.Term) { return p.group.Leader(), p.group.Term() }

// NextSequence returns the sequence that is expected next from a producer, counting batches in flight, and the
// producer's epoch. known is false if the partition has never seen the producer or has forgotten it. Only the answer of
// the leader is useful.
func (p *Partition) NextSequence(id uint64) (epoch uint16, next uint64, known bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if f := p.flights[id]; f != nil {
		return f.epoch, f.next, true
	}
	if t := p.state.table.producers[id]; t != nil {
		return t.epoch, t.next, true
	}
	return 0, 0, false
}

// HighestProducer returns the highest id of all producers that have published here, as far as the partition knows; 0 if
// there is none.
func (p *Partition) HighestProducer() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	highest := p.state.table.expired
	for id := range p.state.table.producers {
		highest = max(highest, id)
	}
	return highest
}

// Close stops accepting batches, waits until all accepted batches are answered, and stops the group. The log stays open.
func (p *Partition) Close() {
	p.mu.Lock()
	p.closed = true
	p.forgetInputsLocked(ErrClosed)
	p.flushLocked() // submits batches that were enqueued without a flush
	for !p.isIdleLocked() {
		p.idle.Wait()
	}
	p.mu.Unlock()
	p.group.Stop()
	p.background.Wait()
}

// leadership handles gains and losses of the group's leadership. It is called from one goroutine.
func (p *Partition) leadership(leading bool, term storage.Term) {
	p.mu.Lock()
	if leading {
		if !p.isIdleLocked() {
			// Raft resolves the barrier's future after the futures of all earlier entries, so none can be left.
			panic(fmt.Sprintf("raft: group %d leads in term %d with %d entries of an older term",
				p.cfg.ID, term, len(p.inFlight)))
		}
		p.term = term
		p.number = 0
		p.tail = p.state.end
		p.stamp = max(p.stamp, p.state.time)
		clear(p.flights)
		p.forgetKeysLocked()
	} else {
		p.stepDownLocked(p.proposer.notLeader())
	}
	p.mu.Unlock()
	p.cfg.Leadership(leading, term)
}
