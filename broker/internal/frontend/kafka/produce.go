package kafka

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/quota"
	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/broker/internal/engine"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/issuers"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/interop/kafkarecord"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// itemCost is about how many bytes the front end keeps for each topic and each partition of a Produce request,
	// until it has answered.
	itemCost = 512
	// minProduceTime is how long the front end waits for the log, if the client asks for less. Some send 0.
	minProduceTime = 5 * time.Second
	// commitTime is how much of a request's time is kept for committing. A batch stops waiting for a congested
	// partition when less remains.
	commitTime = minProduceTime / 2
	// slowBatchTime is the time to receive a batch above which the request's deadline is extended.
	slowBatchTime = 10 * time.Millisecond
)

// produceRequest is a Produce request in progress. The front end reads it field by field, and hands each batch to the
// log before it reads the next one. So a large request needs no more memory than its largest batch.
//
//	TransactionalID string (since version 3) | Acks i16 | Timeout i32 | topics: Name string, partitions: Number i32, Batch bytes
type produceRequest struct {
	finder
	frame *frame
	// ctx ends when the client stops waiting. It outlasts the connection: with acks=0, the client may go at once.
	ctx     context.Context
	cancel  context.CancelFunc
	refusal error // of the whole request
	resp    kmsg.ProduceResponse
	batches []pendingBatch // one for each partition of resp
}

// pendingBatch is one batch on its way to the log.
type pendingBatch struct {
	producer *engine.Producer
	parts    []*engine.Publication // the native batches into which it was split, as far as the log has taken them
	bytes    int                   // of the parts
	err      error                 // why the log has not taken all parts
	causes   []recordError         // of err
}

// produce reads a Produce request, and hands its batches to the log. The answer waits for their outcomes.
func (c *conn) produce(f *frame, correlation int32, version int16) (answer, error) {
	p := &produceRequest{conn: c, frame: f, resp: kmsg.ProduceResponse{Version: version}}
	if version >= produceBatches {
		if id, _ := f.text(); id != "" {
			p.refusal = refused(kerr.TransactionalIDAuthorizationFailed, noTransactions)
		}
	}
	acks := f.int16()
	timeout := time.Duration(f.int32()) * time.Millisecond
	if acks < -1 || acks > 1 {
		p.refusal = refused(kerr.InvalidRequiredAcks, "acks is %d. Use all, 1 or 0.", acks)
	}
	p.setTimeout(min(max(timeout, minProduceTime), env.RequestTimeout))
	for topics := f.length(); topics > 0 && f.err == nil; topics-- {
		p.readTopic()
	}
	f.skipTags()
	f.skip(f.left)
	meter := c.meter
	finish := func() ([]byte, bool) {
		defer p.cancel()
		failed, cause := p.await(meter)
		if acks == 0 && failed != nil { // a client that gets no answers notices an error only by the end of its connection
			c.refuse(kerr.TypedErrorForCode(failed.ErrorCode),
				"A producer with acks=0 may have lost records: "+*failed.ErrorMessage, cause)
		}
		if acks == 0 || f.err != nil {
			return nil, failed == nil
		}
		return encode(correlation, &p.resp), true
	}
	if f.err != nil {
		// The reader drops the answer if it gets an error. But the batches before the error are on their way to the log
		// and have to be counted, so the answer is queued here.
		c.unwritten.Add(1)
		c.answers <- answer{finish: finish, held: c.requestMemory}
	}
	return answer{finish: finish}, f.err
}

// setTimeout gives the request a new context, which ends after d.
func (p *produceRequest) setTimeout(d time.Duration) {
	p.ctx, p.cancel = context.WithTimeout(p.server.open, d)
}

// receive reads a batch. If that takes long, the link is slow, and the time does not count against the request's
// deadline.
func (p *produceRequest) receive(into []byte) []byte {
	began := time.Now()
	p.frame.fill(into)
	if time.Since(began) > slowBatchTime {
		// The new context gets the time that was left when the batch began to arrive.
		deadline, _ := p.ctx.Deadline()
		p.cancel()
		p.setTimeout(deadline.Sub(began))
	}
	return into
}

// readTopic reads the batches for one topic, and adds the topic to the response.
func (p *produceRequest) readTopic() {
	f := p.frame
	t := kmsg.NewProduceResponseTopic()
	t.Topic, _ = f.textUpTo(math.MaxInt16) // the client looks for this name in the response, even if it is not valid
	f.err = cmp.Or(f.err, p.reserveMemory(itemCost+2*len(t.Topic)))
	for partitions := f.length(); partitions > 0 && f.err == nil; partitions-- {
		number := f.int32()
		size := max(f.length(), 0)
		pending := p.readBatch(t.Topic, number, size)
		f.skipTags()
		result := kmsg.NewProduceResponseTopicPartition() // kmsg would encode a zero CurrentLeader, a tag of version 10
		result.Partition = number
		result.BaseOffset = -1
		result.LogAppendTime = noTime
		result.LogStartOffset = -1
		result.ErrorRecords = pending.causes
		t.Partitions = append(t.Partitions, result)
		p.batches = append(p.batches, pending)
		f.err = cmp.Or(f.err, p.reserveMemory(itemCost))
	}
	f.skipTags()
	p.resp.Topics = append(p.resp.Topics, t)
}

var errUnfinished = refused(kerr.RequestTimedOut, "The request ended before this batch did.")

// readBatch reads a batch of size bytes, and hands it to the log. If the batch is refused early, it skips the bytes.
func (p *produceRequest) readBatch(topic string, number int32, size int) (pending pendingBatch) {
	f := p.frame
	pending.err = p.refusal
	if pending.err == nil && p.meter.Await(p.ctx, quota.Store, nil) != nil {
		// The client's quota has not allowed the batch in time. During that wait the connection is not read, which
		// slows the client down.
		pending.err = errQuotaTimeout
	}
	if pending.err == nil && f.has(size) {
		var refund func()
		refund, pending.err = p.prepay(0, size)
		defer refund()
	}
	var room int // how many bytes of decompressed records the reserved memory covers
	defer p.requestMemory.EndLarge(0)
	if pending.err == nil && size > maxPacked && f.has(size) {
		room, pending.err = p.admitLargeBatch(topic, size)
	}
	if pending.err == nil && f.has(size) {
		pending.err = p.reserveMemory(size)
	}
	f.renewDeadline()
	if pending.err != nil || f.err != nil {
		// The bytes are skipped, so that the next partition of the request can be read.
		f.skip(size)
		return pendingBatch{err: cmp.Or(pending.err, errUnfinished)}
	}
	defer p.requestMemory.Add(-int64(size))
	packed := p.receive(getBytes(size))
	defer putBytes(packed)
	if f.err != nil {
		return pendingBatch{err: errUnfinished}
	}
	pending.err = p.store(&pending, topic, number, packed, room)
	if pending.err != nil {
		if _, isKafkaRefusal := errors.AsType[*refusal](pending.err); !isKafkaRefusal {
			p.server.port.Counts().RefusedBatch(p.server.CodeOf(pending.err), int64(size))
		}
	}
	f.renewDeadline()
	return pending
}

var errQuotaTimeout = refused(kerr.RequestTimedOut,
	"The quota of this client has not allowed the batch in time. Nothing was stored.")

// prepay waits for the client's quotas, and charges an estimate. Without that charge, batches of the client's other
// connections could use the same allowance while this one arrives. The caller calls refund when publish has charged
// what the log has taken.
func (p *produceRequest) prepay(records, bytes int) (refund func(), err error) {
	meter := p.meter
	if meter.Pay(p.ctx, quota.Store, records, bytes, nil) != nil {
		return func() {}, errQuotaTimeout
	}
	return func() { meter.Charge(quota.Store, -records, -bytes) }, nil
}

// store hands a batch to the log.
func (p *produceRequest) store(pending *pendingBatch, topic string, number int32, packed []byte, room int) error {
	if p.server.Stalled.Load() {
		// A node with a hung disk cannot learn that it was deposed, so it sends the client to another node.
		return refused(kerr.NotLeaderForPartition, "A write to this node's disk hangs. Ask another node for the leader.")
	}
	st, err := p.stream(topic)
	if err != nil {
		return err
	}
	batch, err := parseBatch(packed, p.resp.Version)
	if err != nil {
		return err
	}
	refund, err := p.prepay(batch.count, 0)
	if err != nil {
		return err
	}
	defer refund()
	if issuers.Expired(&p.id) != nil {
		// The token was valid when the request began, but the batch has waited for a quota or has arrived slowly. After
		// a timeout, clients renew the token and retry.
		return refused(kerr.RequestTimedOut, "The token has expired during the request. Nothing of this batch was stored.")
	}
	defer func() { p.client.Published(batch.count, len(packed)) }() // convert counts the records of a message set
	err = p.withCurrentCatalog(func() (err error) {
		st = cmp.Or(p.server.Catalog.State().Streams[st.ID], st)
		pending.producer, err = p.caller.Open(&wire.Open{
			Stream:     st.ID,
			Partition:  uint32(number),
			MapVersion: st.MapVersion,
			Producer:   batch.producer,
			Epoch:      batch.epoch,
		})
		return err
	})
	if err != nil {
		return err
	}
	group := pending.producer.Partition().Group
	if p.overtakes(group, &batch) {
		return refused(kerr.RequestTimedOut,
			"An earlier batch of this producer has timed out. Nothing of this batch was stored.")
	}
	pending.producer.Kafka = true
	batch.room = room
	now := p.server.Config().Clock().UnixMilli()
	// Publish, and try again after each error that waiting can cure.
	for {
		err = p.publish(pending, st, &batch, now)
		if err == nil {
			break
		}
		if errors.Is(err, engine.ErrNotScattered) { // outside publish, so that the wait holds no converter
			if err := pending.producer.Scatter(p.ctx); err != nil {
				return err
			}
			continue
		}
		if err == errNoRoom {
			// The decompressed records need more memory than was reserved.
			if err := p.growRoom(&batch); err != nil {
				return err
			}
			continue
		}
		if part := pending.producer.Partition(); part.Stream().ReadOnly != nil && part.Confirm(p.ctx) != nil {
			// The stream is read-only, but this node may have been deposed. A later leader may have stored the batch,
			// so the client must ask the leader instead of getting a final refusal.
			err = part.NotLeader() // the client retries at the leader
		}
		wait := engine.Congested(err)
		if wait == 0 {
			return p.explain(err, pending.producer, st)
		}
		// The partition is congested. The wait blocks the reader, so later batches wait too. If they went ahead, the
		// log would refuse them for a gap in their sequences.
		deadline, _ := p.ctx.Deadline()
		tooLate := time.Until(deadline) < wait+commitTime
		if tooLate || !p.server.Pause(wait) || p.ctx.Err() != nil {
			p.noteTimeout(group, &batch)
			return refused(kerr.RequestTimedOut, "%v", err)
		}
	}
	p.client.Note(roster.Use{Kind: roster.Publish, Stream: st.Name})
	return nil
}

// publish hands those parts of a batch to the log that it has not taken yet.
func (p *produceRequest) publish(pending *pendingBatch, st *catalog.Stream, batch *produced, now int64) error {
	if err := p.meter.MayStore(); err != nil {
		return err
	}
	reservation, err := p.awaitLog(st, batch)
	if err != nil {
		return err
	}
	defer reservation.Release()
	converter := <-p.server.converters
	defer func() {
		converter.release()
		p.server.converters <- converter
	}()
	parts, err := converter.convert(batch, st, now, p.staleSubjectFilter(st))
	if err != nil {
		return err
	}
	singlePart := len(parts) == 1      // an error does not say which part it is about
	parts = parts[len(pending.parts):] // an earlier attempt has handed the first parts to the log
	sent, err := pending.producer.Publish(&converter.workspace, parts)
	if err != nil && singlePart {
		pending.causes = p.recordErrors(err, batch.count)
	}
	for i, pub := range sent {
		pending.parts = append(pending.parts, pub)
		pending.bytes += len(parts[i])
		p.meter.Charge(quota.Store, int(pub.Count), len(parts[i]))
	}
	return err
}

// maxOrigins is how many other streams staleSubjectFilter looks for in one batch. Each search compares with all streams.
const maxOrigins = 64

// staleSubjectFilter returns a function that reports whether a header names a subject of another stream that the client
// may read. Applications copy the headers of a fetched record when they forward it to another topic. st can never
// capture that subject, so the header is dropped.
func (c *conn) staleSubjectFilter(st *catalog.Stream) func(wire.Header) bool {
	var otherStreams []*catalog.Stream
	searches := 0
	return func(h wire.Header) bool {
		if string(h.Name) != kafkarecord.SubjectHeader {
			return false
		}
		subject := string(h.Value)
		if st.Captures(subject) {
			return false
		}
		if slices.ContainsFunc(otherStreams, func(o *catalog.Stream) bool { return o.Captures(subject) }) {
			return true
		}
		searches++
		if searches > maxOrigins {
			return false
		}
		other := c.server.Catalog.State().StreamOf(subject)
		if other == nil || other.ID == st.ID || !c.caller.Could(auth.Read, "", other.AllSubjects()...) {
			return false
		}
		otherStreams = append(otherStreams, other)
		return true
	}
}

// explain returns what a client learns if the engine has refused its batch.
func (p *produceRequest) explain(err error, producer *engine.Producer, st *catalog.Stream) error {
	if uncaptured, is := errors.AsType[*engine.SubjectError](err); is {
		return refused(kerr.InvalidRecord,
			"Stream %[1]s does not capture the subject %[2]s. Run: tidewire stream edit %[1]s --add-subject %[2]s",
			st.Name, prose.QuoteArg(uncaptured.Subject))
	}
	if codes[p.server.CodeOf(err)] == kerr.OutOfOrderSequenceNumber {
		// After this error the client takes a new epoch, which can store records twice. A deposed leader may see a gap
		// only because it lacks the earlier batches, so the node first confirms that it still leads.
		part := producer.Partition()
		return cmp.Or(part.Confirm(p.ctx), part.CheckLeads(), err)
	}
	return err
}

// await waits for all batches, and writes their outcomes into the response. It returns the last partition that has
// failed, with its error, or nil.
func (p *produceRequest) await(meter *quota.Meter) (failed *kmsg.ProduceResponseTopicPartition, cause error) {
	// p.batches has one element for each partition of the response, in the same order.
	remaining := p.batches
	for _, t := range p.resp.Topics {
		for i := range t.Partitions {
			pending := &remaining[0]
			result := &t.Partitions[i]
			remaining = remaining[1:]
			if len(pending.parts) > 0 {
				result.BaseOffset, pending.err = p.outcome(pending, meter)
				result.LogStartOffset = int64(pending.producer.Partition().Start())
				if part := pending.producer.Partition(); pending.err == nil && usesLogAppendTime(part.Stream()) {
					result.LogAppendTime = cmp.Or(part.AppendTime(uint64(pending.parts[0].Offset)), noTime)
				}
			}
			pending.err = inTopic(t.Topic, pending.err)
			result.ErrorCode, result.ErrorMessage = p.failure(pending.err)
			if pending.err != nil {
				result.ErrorCode = storageErrorSince(produceStorageError, p.resp.Version, result.ErrorCode)
				failed = result
				cause = pending.err
			}
		}
	}
	return failed, cause
}

// outcome waits for a batch that the log has taken, and returns its first offset. After any error the batch may be
// stored, and only REQUEST_TIMED_OUT tells a client that.
func (p *produceRequest) outcome(pending *pendingBatch, meter *quota.Meter) (offset int64, err error) {
	records := 0
	interleaved := false
	err = pending.err
	for _, pub := range pending.parts {
		if err == nil {
			err = pub.Wait(p.ctx)
		}
		if err == nil && !interleaved {
			interleaved = int64(pub.Offset) != int64(pending.parts[0].Offset)+int64(records)
		}
		records += int(pub.Count)
	}
	count := p.server.port.Counts()
	if err != nil {
		meter.Charge(quota.Store, -records, -pending.bytes)
		count.RefusedBatch(wire.CodeUnknownOutcome, int64(pending.bytes))
		return -1, refused(kerr.RequestTimedOut, "The batch may be stored or not: %v", err)
	}
	count.Acknowledged(uint32(records), int64(pending.bytes))
	if interleaved { // other records lie between its parts, so the client would compute wrong offsets
		return -1, nil
	}
	return int64(pending.parts[0].Offset), nil
}
