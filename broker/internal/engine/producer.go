package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// Producer publishes in one partition that this node leads. Only one goroutine at a time may use it, the same as its
// Caller. A batch takes three steps: Admit checks it, Append queues it, and Flush sends the queued ones to the
// replicas.
type Producer struct {
	ID    uint64 // 0: not idempotent
	Epoch uint16
	// StreamIDs says that an id of a record counts for the whole stream, as in NATS. Otherwise it counts for its
	// subject.
	StreamIDs bool
	Kafka     bool // the client is a Kafka producer; see raft.Pending

	engine *Engine
	part   *replica.Partition
	gate   gate
	client string // whose share of the memory for publishes the batches use

	scattered  bool // Scatter has marked the stream; see ErrNotScattered
	rate       rateState
	named      namedSources
	admittedIn *catalog.Stream // the stream as it was at the last Admit

	window   time.Duration   // the deduplication window that NATS clients have set
	windowOf *catalog.Stream // the version of the stream from which window was read
}

// Batch is a batch on its way to the log. It belongs to Raft from Append until the hook Committed gets it.
type Batch = raft.Pending

// LargeBuffer is memory for a large batch that Append need not copy; see Batch.Buffer.
type LargeBuffer = raft.LargeBuffer

// NewLargeBuffer returns a buffer for so many bytes.
func NewLargeBuffer(size int) *LargeBuffer { return raft.NewLargeBuffer(size) }

// Open returns a Producer for a partition. If the client asks for a new id, the caller then calls Mint.
func (c *Caller) Open(o *wire.Open) (*Producer, error) {
	en := c.engine
	part, err := c.Find(o.Stream, o.Partition)
	if err != nil {
		return nil, err
	}
	st := en.LatestOf(part)
	// A read-only stream still opens for an idempotent producer, which may repeat a batch that is stored already and
	// needs its ack.
	mayRepeat := st.ReadOnly != nil && o.Producer != 0
	if err := closedError(st); err != nil && !mayRepeat {
		return nil, err
	}
	if v := st.MapVersion; o.MapVersion != v {
		return nil, &wire.Error{
			Code:  wire.CodeStaleMap,
			Bits:  wire.ErrorRetriable,
			Value: v,
			Message: fmt.Sprintf("map version %d of stream %q is out of date, the current one is %d: ask METADATA again",
				o.MapVersion, st.Name, v),
		}
	}
	if err := part.CheckLeads(); err != nil {
		return nil, err
	}
	if o.Producer != 0 && !en.Catalog.Minted(o.Producer) {
		return nil, &wire.Error{Code: wire.CodeProducerExpired,
			Message: fmt.Sprintf("this cluster has not given out the producer id %d: open with producer 0 to get one",
				o.Producer)}
	}
	if epoch, _, known := part.Raft.NextSequence(o.Producer); known && o.Epoch < epoch {
		return nil, &wire.Error{Code: wire.CodeProducerFenced,
			Message: fmt.Sprintf("producer %d has epoch %d here: another client has taken over from epoch %d",
				o.Producer, epoch, o.Epoch)}
	}
	client := cmp.Or(c.id.Name, "anonymous clients of "+st.Name) // so one stream cannot take all the memory
	return &Producer{ID: o.Producer, Epoch: o.Epoch, engine: en, part: part, gate: gate{caller: c}, client: client}, nil
}

// Find returns this node's replica of a partition, if the client may know of its stream.
func (c *Caller) Find(stream uint64, partition uint32) (*replica.Partition, error) {
	if err := c.MayKnow(stream); err != nil {
		return nil, err
	}
	return c.engine.replicas.Find(stream, partition)
}

// LatestOf returns the stream of a partition as the catalog has it. The partition applies an update a moment later.
func (en *Engine) LatestOf(part *replica.Partition) *catalog.Stream {
	return cmp.Or(en.Catalog.State().Streams[part.Stream().ID], part.Stream())
}

// Mint gives the producer a new id. It waits for the catalog.
func (p *Producer) Mint(ctx context.Context) (err error) {
	p.ID, err = p.engine.Catalog.MintProducer(ctx)
	return err
}

// Opened returns the answer to OPEN: the producer's id, its epoch and its next sequence number.
func (p *Producer) Opened() wire.Opened {
	a := wire.Opened{Producer: p.ID, Epoch: p.Epoch, LeaderEpoch: uint64(p.part.Raft.Group().Term())}
	if epoch, next, known := p.part.Raft.NextSequence(p.ID); known && p.ID != 0 && epoch == p.Epoch {
		a.NextSequence = next
	}
	return a
}

// Partition returns where the producer publishes.
func (p *Producer) Partition() *replica.Partition { return p.part }

// Release drops the reference to a partition that is gone. The producer refuses all batches from then on.
func (p *Producer) Release() { p.part = p.part.Placeholder() }

// Expect returns an error if Admit would refuse any record of this size. Call it before a large record is in memory.
func (p *Producer) Expect(size wire.Size) error {
	if err := p.engine.writable(p.part); err != nil {
		return err
	}
	st := p.engine.LatestOf(p.part)
	if err := cmp.Or(p.part.CheckLeads(), st.RecordLimit.Check(st.Name, size)); err != nil {
		return err
	}
	return p.throttle(st, p.engine.Catalog.State().RateLimit(st), 0)
}

// Admit decides whether a batch may be stored, and sets all fields of into except Owner. It reads the records once, and
// does not block. into is valid until the next use of w.
func (p *Producer) Admit(w *Workspace, b *wire.Batch, conditions *wire.Conditions, into *Batch) error {
	if err := p.engine.writable(p.part); err != nil {
		return err
	}
	if err := b.Verify(); err != nil {
		return err
	}
	st := p.part.Stream()
	latest := p.engine.LatestOf(p.part)
	if b.Large() || latest.Sealed { // the client may know of a higher limit or a seal before the partition does
		st = latest
	}
	raw, err := p.gate.check(w, st, b)
	if err != nil {
		return err
	}
	if err := p.admitRate(latest, b, raw); err != nil {
		return err
	}
	if err := p.admitKeyless(latest, b, raw); err != nil {
		return err
	}
	if b.Headers() {
		if wire.MayDelay(raw) {
			if err := w.checkDelays(p.part.Stream(), b.Iterate(raw)); err != nil {
				return err
			}
		}
		if err := expectExpiry(p.part, raw); err != nil {
			return err
		}
	}
	if conditions != nil {
		conditions.IDs = w.scopeIDs(b, raw, conditions.IDs, p.StreamIDs)
	}
	refs, err := p.sourcesOf(w, conditions)
	if err != nil {
		return err
	}
	if err := p.admitKeys(b, raw); err != nil {
		return err
	}
	keys, err := p.keysOf(w, b, raw, conditions)
	*into = Batch{
		Producer: p.ID,
		Epoch:    p.Epoch,
		Sequence: b.Sequence,
		Count:    b.Count,
		Kafka:    p.Kafka,
		If:       conditions,
		Sources:  refs,
		Keys:     keys,
		Client:   p.client,
	}
	if err == nil && conditions != nil && len(conditions.IDs) > 0 {
		p.setWindows(into)
	}
	return err
}

// errCatalogBehind refuses records in a node that starts. After a crash, the node may lack a change of a stream that it
// has confirmed, such as a seal or a key check.
var errCatalogBehind = &wire.Error{
	Code:       wire.CodeOverloaded,
	Bits:       wire.ErrorRetriable,
	RetryAfter: 100 * time.Millisecond,
	Detail:     wire.DetailStarting,
	Message: "this node takes no records yet, because it has not caught up with a leader of the catalog since its start: " +
		"try again. If this lasts, start the nodes that are down",
}

// writable returns an error unless a partition takes records at present.
func (en *Engine) writable(part *replica.Partition) error {
	if part.Gone.Load() {
		return en.replicas.GoneError(part)
	}
	st := part.Stream()
	err := en.peers.CheckRoom(st, part.Number)
	if err == nil && en.disk.Space.Full.Load() {
		err = en.disk.Space.Refusal(len(st.Partitions[part.Number].Nodes) > 1)
	}
	if err == nil && en.Clustered && !en.CaughtUp.Load() {
		err = errCatalogBehind
	}
	if err != nil { // if this node has handed the leadership over, the client must follow it
		return cmp.Or(part.CheckLeads(), err)
	}
	return nil
}

// expectExpiry tells the partition that it gets records with a TTL, if raw may have some.
func expectExpiry(part *replica.Partition, raw []byte) error {
	if !part.Erasures.Expire.Load() && wire.MayExpire(raw) {
		return part.ExpectExpiry()
	}
	return nil
}

// Append queues a batch that Admit has set. It copies encoded, and does not block. Flush sends what is queued to the
// replicas.
func (p *Producer) Append(batch *Batch, encoded []byte) error {
	p.part.Appending.RLock()
	defer p.part.Appending.RUnlock()
	st := p.part.Stream()
	if err := p.payRate(st, len(encoded)); err != nil {
		return err
	}
	if err := p.appendLocked(batch, encoded, st); err != nil {
		p.chargeRate(-len(encoded)) // the batch is refused, so refund it
		return err
	}
	if len(encoded) > wire.MaxBatch { // the large batch has used what PayLarge charged
		p.rate.prepaid = 0
	}
	return nil
}

// appendLocked queues a batch for a caller that holds Partition.Appending. The caller has read st under that lock, so
// drain misses no batch.
func (p *Producer) appendLocked(batch *Batch, encoded []byte, st *catalog.Stream) error {
	if p.part.Fence.Load() > st.Revision { // this node's catalog is behind; see settle.go
		return p.part.NotLeader()
	}
	batch.Refusal = st.RefusesRecords()
	keyed := batch.If != nil && batch.If.Key != 0
	err := p.enqueueLocked(batch, encoded)
	switch {
	case err == nil:
		// Count the write after Enqueue has counted the batch in the budget, so that no check of the disk misses it in
		// both.
		p.engine.disk.Space.CountWrite(int64(len(encoded)))
	case keyed && errors.Is(err, raft.ErrUndecided):
		// The condition on the key cannot be decided yet. Start learning the keys, so that the client's retry can
		// succeed.
		p.engine.replicas.LearnKeys(p.part)
	}
	return err
}

// Distance returns the round trip to a majority if the network is what batches wait for, and otherwise 0.
func (p *Producer) Distance() time.Duration {
	if p.part.Gone.Load() { // a batch can be acked after Release
		return 0
	}
	return p.part.Raft.Distance()
}

// Flush sends the batches that producers have queued in a partition to its replicas, all in one entry.
func Flush(part *replica.Partition) { part.Raft.Flush() }

// Duplicates returns which records are stored already, if that is why a batch was refused. It counts them.
func (p *Producer) Duplicates(err error) (answer wire.Duplicates, are bool) {
	dup, are := errors.AsType[*raft.DuplicateError](err)
	if !are {
		return answer, false
	}
	p.CountUnstored(diagnose.Deduplicated, len(dup.Records))
	answer = wire.Duplicates{Quorum: dup.Quorum, Voters: dup.Voters, Records: make([]wire.Duplicate, len(dup.Records))}
	for i, r := range dup.Records {
		answer.Records[i] = wire.Duplicate{Index: r.Index, Offset: uint64(r.Offset)}
	}
	return answer, true
}

// CountUnstored counts publishes that the stream has not stored because of their message ids, their conditions or its
// rate limit.
func (p *Producer) CountUnstored(kind string, count int) {
	p.engine.Failures.Add(diagnose.Failure{Total: uint64(count), Kind: kind, Stream: p.part.Stream().ID})
}
