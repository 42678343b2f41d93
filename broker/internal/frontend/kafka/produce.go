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
	// itemCost is about what the front end keeps for each topic and each partition of a Produce request, until it has answered.
	itemCost = 512
	// leastProduceTime is how long the front end waits for the log, if the client asks for less. Some send 0.
	leastProduceTime = 5 * time.Second
	// commitTime is the part of a request's time that congested partitions leave for the other ones.
	commitTime = leastProduceTime / 2
	// slowBatch is how long a batch may arrive before the request gets more time.
	slowBatch = 10 * time.Millisecond
)

// producing is a Produce request. The front end reads it field by field, and hands each batch to the log before it reads the next one. So a large
// request needs no more memory than its largest batch.
//
//	TransactionalID string (since version 3) | Acks i16 | Timeout i32 | topics: Name string, partitions: Number i32, Batch bytes
type producing struct {
	finder
	frame   *frame
	ctx     context.Context // ends when the client stops waiting. It outlasts the connection: with acks=0, the client may go at once
	cancel  context.CancelFunc
	refusal error // of the whole request
	resp    kmsg.ProduceResponse
	stored  []storing // one for each partition of resp
}

// storing is one batch on its way to the log.
type storing struct {
	producer *engine.Producer
	parts    []*engine.Publication // that the log has taken; see converter.convert
	bytes    int                   // of the parts
	err      error                 // why the log has not taken all parts
	causes   []recordError         // of err
}

func (c *conn) produce(f *frame, correlation int32, version int16) (answer, error) {
	p := &producing{conn: c, frame: f, resp: kmsg.ProduceResponse{Version: version}}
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
	p.allow(min(max(timeout, leastProduceTime), env.RequestTimeout))
	for topics := f.length(); topics > 0 && f.err == nil; topics-- {
		p.readTopic()
	}
	f.tags()
	f.skip(f.left)
	meter := c.meter
	finish := func() ([]byte, bool) {
		defer p.cancel()
		failed, cause := p.await(meter)
		if acks == 0 && failed != nil { // a client that gets no answers notices an error only by the end of its connection
			c.refuse(kerr.TypedErrorForCode(failed.ErrorCode), "A producer with acks=0 may have lost records: "+*failed.ErrorMessage, cause)
		}
		if acks == 0 || f.err != nil {
			return nil, failed == nil
		}
		return encode(correlation, &p.resp), true
	}
	if f.err != nil { // the batches before the error are on their way, and have to be counted
		c.waiting.Add(1)
		c.answers <- answer{finish: finish, held: c.held}
	}
	return answer{finish: finish}, f.err
}

// allow has the request end after d.
func (p *producing) allow(d time.Duration) { p.ctx, p.cancel = context.WithTimeout(p.server.open, d) }

// receive reads a batch. If that takes long, the time does not count for the request: the link is narrow.
func (p *producing) receive(into []byte) []byte {
	began := time.Now()
	p.frame.fill(into)
	if time.Since(began) > slowBatch {
		deadline, _ := p.ctx.Deadline()
		p.cancel()
		p.allow(deadline.Sub(began))
	}
	return into
}

func (p *producing) readTopic() {
	f := p.frame
	t := kmsg.NewProduceResponseTopic()
	t.Topic, _ = f.textUpTo(math.MaxInt16) // the client looks for this name in the response, even if it is not valid
	f.err = cmp.Or(f.err, p.take(itemCost+2*len(t.Topic)))
	for partitions := f.length(); partitions > 0 && f.err == nil; partitions-- {
		number := f.int32()
		size := max(f.length(), 0)
		s := p.readBatch(t.Topic, number, size)
		f.tags()
		told := kmsg.NewProduceResponseTopicPartition() // kmsg would encode a zero CurrentLeader, a tag of version 10
		told.Partition = number
		told.BaseOffset = -1
		told.LogAppendTime = noTime
		told.LogStartOffset = -1
		told.ErrorRecords = s.causes
		t.Partitions = append(t.Partitions, told)
		p.stored = append(p.stored, s)
		f.err = cmp.Or(f.err, p.take(itemCost))
	}
	f.tags()
	p.resp.Topics = append(p.resp.Topics, t)
}

var errUnfinished = refused(kerr.RequestTimedOut, "The request ended before this batch did.")

// readBatch reads a batch of so many bytes, and sends it on its way.
func (p *producing) readBatch(topic string, number int32, size int) (s storing) {
	f := p.frame
	s.err = p.refusal
	if s.err == nil && p.meter.Await(p.ctx, quota.Store, nil) != nil { // meanwhile the connection is not read
		s.err = errQuotaLate
	}
	if s.err == nil && f.has(size) {
		var refund func()
		refund, s.err = p.prepay(0, size)
		defer refund()
	}
	var room int
	defer p.held.EndLarge(0)
	if s.err == nil && size > mostPacked && f.has(size) {
		room, s.err = p.admitLarge(topic, size)
	}
	if s.err == nil && f.has(size) {
		s.err = p.take(size)
	}
	f.renew()
	if s.err != nil || f.err != nil {
		f.skip(size)
		return storing{err: cmp.Or(s.err, errUnfinished)}
	}
	defer p.held.Add(-int64(size))
	packed := p.receive(getBytes(size))
	defer putBytes(packed)
	if f.err != nil {
		return storing{err: errUnfinished}
	}
	s.err = p.store(&s, topic, number, packed, room)
	if s.err != nil {
		if _, own := errors.AsType[*refusal](s.err); !own {
			p.server.port.Counts().RefusedBatch(p.server.CodeOf(s.err), int64(size))
		}
	}
	f.renew()
	return s
}

var errQuotaLate = refused(kerr.RequestTimedOut, "The quota of this client has not allowed the batch in time. Nothing was stored.")

// prepay waits for the client's quotas, and charges an estimate. So the batches of other connections cannot pass while
// this one arrives. The caller calls refund when publish has charged what the log has taken.
func (p *producing) prepay(records, bytes int) (refund func(), err error) {
	meter := p.meter
	if meter.Pay(p.ctx, quota.Store, records, bytes, nil) != nil {
		return func() {}, errQuotaLate
	}
	return func() { meter.Charge(quota.Store, -records, -bytes) }, nil
}

// store hands a batch to the log.
func (p *producing) store(s *storing, topic string, number int32, packed []byte, room int) error {
	if p.server.Stalled.Load() { // the node cannot learn that it was deposed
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
	if issuers.Expired(&p.id) != nil { // the batch has waited for a quota, or has arrived slowly. Clients renew, and retry
		return refused(kerr.RequestTimedOut, "The token has expired during the request. Nothing of this batch was stored.")
	}
	defer func() { p.client.Published(batch.count, len(packed)) }() // convert counts the records of a message set
	err = p.surely(func() (err error) {
		st = cmp.Or(p.server.Catalog.State().Streams[st.ID], st)
		s.producer, err = p.caller.Open(&wire.Open{Stream: st.ID, Partition: uint32(number), MapVersion: st.MapVersion, Producer: batch.producer, Epoch: batch.epoch})
		return err
	})
	if err != nil {
		return err
	}
	group := s.producer.Partition().Group
	if p.overtakes(group, &batch) {
		return refused(kerr.RequestTimedOut, "An earlier batch of this producer has timed out. Nothing of this batch was stored.")
	}
	s.producer.Kafka = true
	batch.room = room
	now := p.server.Config().Clock().UnixMilli()
	for err = p.publish(s, st, &batch, now); err != nil; err = p.publish(s, st, &batch, now) {
		if errors.Is(err, engine.ErrNotScattered) { // outside publish, so that the wait holds no converter
			if err := s.producer.Scatter(p.ctx); err != nil {
				return err
			}
			continue
		}
		if err == errNoRoom {
			if err := p.widen(&batch); err != nil {
				return err
			}
			continue
		}
		if part := s.producer.Partition(); part.Stream().ReadOnly != nil && part.Confirm(p.ctx) != nil {
			err = part.NotLeader() // a later leader may have stored the batch
		}
		wait := engine.Congested(err)
		if wait == 0 {
			return p.explain(err, s.producer, st)
		}
		// The batches after this one wait too. If they went ahead, they would meet a gap in their sequences.
		if deadline, _ := p.ctx.Deadline(); time.Until(deadline) < wait+commitTime || !p.server.Pause(wait) || p.ctx.Err() != nil {
			p.noteTimeout(group, &batch)
			return refused(kerr.RequestTimedOut, "%v", err)
		}
	}
	p.client.Note(roster.Use{Kind: roster.Publish, Stream: st.Name})
	return nil
}

// publish hands those parts of a batch to the log that it has not taken yet.
func (p *producing) publish(s *storing, st *catalog.Stream, batch *produced, now int64) error {
	if err := p.meter.MayStore(); err != nil {
		return err
	}
	turn, err := p.awaitLog(st, batch)
	if err != nil {
		return err
	}
	defer turn.Release()
	v := <-p.server.converters
	defer func() {
		v.release()
		p.server.converters <- v
	}()
	parts, err := v.convert(batch, st, now, p.leftOver(st))
	if err != nil {
		return err
	}
	whole := len(parts) == 1 // an error does not say which part it is about
	parts = parts[len(s.parts):]
	sent, err := s.producer.Publish(&v.workspace, parts)
	if err != nil && whole {
		s.causes = p.recordErrors(err, batch.count)
	}
	for i, pub := range sent {
		s.parts, s.bytes = append(s.parts, pub), s.bytes+len(parts[i])
		p.meter.Charge(quota.Store, int(pub.Count), len(parts[i]))
	}
	return err
}

// mostOrigins is how many other streams leftOver looks for in one batch. Each search compares with all streams.
const mostOrigins = 64

// leftOver returns a function that reports whether a header names a subject of another stream that the client may read. Programs copy the
// headers of a fetched record when they pass it on to another topic, and st can never capture that subject.
func (c *conn) leftOver(st *catalog.Stream) func(wire.Header) bool {
	var origins []*catalog.Stream
	searches := 0
	return func(h wire.Header) bool {
		if string(h.Name) != kafkarecord.SubjectHeader {
			return false
		}
		subject := string(h.Value)
		if st.Captures(subject) {
			return false
		}
		if slices.ContainsFunc(origins, func(o *catalog.Stream) bool { return o.Captures(subject) }) {
			return true
		}
		searches++
		if searches > mostOrigins {
			return false
		}
		other := c.server.Catalog.State().StreamOf(subject)
		if other == nil || other.ID == st.ID || !c.caller.Could(auth.Read, "", other.AllSubjects()...) {
			return false
		}
		origins = append(origins, other)
		return true
	}
}

// explain returns what a client learns if the engine has refused its batch.
func (p *producing) explain(err error, producer *engine.Producer, st *catalog.Stream) error {
	if uncaptured, is := errors.AsType[*engine.SubjectError](err); is {
		return refused(kerr.InvalidRecord, "Stream %[1]s does not capture the subject %[2]s. Run: tidewire stream edit %[1]s --add-subject %[2]s", st.Name, prose.QuoteArg(uncaptured.Subject))
	}
	if codes[p.server.CodeOf(err)] == kerr.OutOfOrderSequenceNumber {
		// The client answers this with a new epoch, which can store records twice. A deposed leader may only lack the earlier batches.
		part := producer.Partition()
		return cmp.Or(part.Confirm(p.ctx), part.CheckLeads(), err)
	}
	return err
}

// await fills in the outcome of each batch. It returns one that has an error, or nil.
func (p *producing) await(meter *quota.Meter) (failed *kmsg.ProduceResponseTopicPartition, cause error) {
	stored := p.stored
	for _, t := range p.resp.Topics {
		for i := range t.Partitions {
			s := &stored[0]
			told := &t.Partitions[i]
			stored = stored[1:]
			if len(s.parts) > 0 {
				told.BaseOffset, s.err = p.outcome(s, meter)
				told.LogStartOffset = int64(s.producer.Partition().Start())
				if part := s.producer.Partition(); s.err == nil && usesLogAppendTime(part.Stream()) {
					told.LogAppendTime = cmp.Or(part.AppendTime(uint64(s.parts[0].Offset)), noTime)
				}
			}
			s.err = inTopic(t.Topic, s.err)
			told.ErrorCode, told.ErrorMessage = p.failure(s.err)
			if s.err != nil {
				told.ErrorCode = storageErrorSince(produceStorageError, p.resp.Version, told.ErrorCode)
				failed = told
				cause = s.err
			}
		}
	}
	return failed, cause
}

// outcome waits for a batch that the log has taken, and returns its first offset. After any error the batch may be stored, and only
// REQUEST_TIMED_OUT tells a client that.
func (p *producing) outcome(s *storing, meter *quota.Meter) (offset int64, err error) {
	records := 0
	apart := false
	err = s.err
	for _, pub := range s.parts {
		if err == nil {
			err = pub.Wait(p.ctx)
		}
		apart = apart || err == nil && int64(pub.Offset) != int64(s.parts[0].Offset)+int64(records)
		records += int(pub.Count)
	}
	count := p.server.port.Counts()
	if err != nil {
		meter.Charge(quota.Store, -records, -s.bytes)
		count.RefusedBatch(wire.CodeUnknownOutcome, int64(s.bytes))
		return -1, refused(kerr.RequestTimedOut, "The batch may be stored or not: %v", err)
	}
	count.Acknowledged(uint32(records), int64(s.bytes))
	if apart { // other records lie between its parts, and clients count on from the first offset
		return -1, nil
	}
	return int64(s.parts[0].Offset), nil
}
