package kafka

import (
	"cmp"
	"context"
	"errors"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/base/quota"
	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/auth/issuers"
	"github.com/tidewire/tidewire/internal/interop/kafkarecord"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// mostFetch is how many bytes of records a response has at most, and leastFetch how many if memory is short.
	mostFetch, leastFetch = 4 << 20, 64 << 10
	// mostWait is how long a Fetch waits at most.
	mostWait = time.Minute
	// lookEvery is how often a Fetch that waits looks whether its replicas are cut off or gone, and whether the client still has its rights.
	lookEvery = 500 * time.Millisecond
	// readCommitted is the isolation level of a client that skips aborted transactions.
	readCommitted = 1
)

// fetching is a Fetch request. It is answered as soon as there is a record, whatever MinBytes says: records that waited in the front end could be
// erased meanwhile. There are no fetch sessions.
type fetching struct {
	finder
	sources   []source
	zone      string // of the client, if it reads there
	deadline  time.Time
	converter kafkarecord.Converter

	room, records int // how many bytes and records the response may still get
	reserved      bool
	found         bool // a source has a record, an error or a preferred node
}

// source is a partition of a Fetch.
type source struct {
	topic       string
	told        *kmsg.FetchResponseTopicPartition
	part        *replica.Partition
	start, next uint64 // offsets; the batch covers those between them
	room        int
	batch       fetched
	err         error
	preferred   uint64 // the node at which the client should read instead; 0: this one
}

func (c *conn) fetch(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
	if req.SessionID != 0 && req.SessionEpoch > 0 { // with the epochs 0 and -1, the request names all its partitions
		resp.ErrorCode = kerr.FetchSessionIDNotFound.Code
		return
	}
	f := &fetching{conn: c, room: min(int(req.MaxBytes), mostFetch), records: math.MaxInt,
		deadline: time.Now().Add(min(time.Duration(req.MaxWaitMillis)*time.Millisecond, mostWait))}
	f.zone = c.server.zoneOf(req.Rack)
	if f.zone != "" {
		c.server.heardRack.Store(new(time.Now()))
	}
	woken := make(chan struct{}, 1)
	wake := func() { env.Signal(woken) }
	for _, t := range req.Topics {
		told := kmsg.FetchResponseTopic{Topic: t.Topic, Partitions: make([]kmsg.FetchResponseTopicPartition, len(t.Partitions))}
		for i, asked := range t.Partitions {
			told.Partitions[i].Default()
			told.Partitions[i].Partition = asked.Partition
			s := source{topic: t.Topic, told: &told.Partitions[i], start: uint64(asked.FetchOffset), next: uint64(asked.FetchOffset), room: int(asked.PartitionMaxBytes)}
			s.part, s.err = f.partition(t.Topic, asked.Partition)
			if s.err == nil {
				s.batch = fetched{version: req.Version, appendTime: usesLogAppendTime(s.part.Stream())}
				defer s.part.Followers.Add(wake)()
			}
			f.sources = append(f.sources, s)
		}
		resp.Topics = append(resp.Topics, told)
	}
	f.locate()
	for f.round(); !f.found && time.Now().Before(f.deadline) && c.ctx.Err() == nil; f.round() {
		f.wait(woken)
	}
	for i := range f.sources {
		f.tell(&f.sources[i], req)
	}
}

// locate checks the offsets. A client jumps after OFFSET_OUT_OF_RANGE, so it gets that only after the leader has confirmed the bounds of the log.
func (f *fetching) locate() {
	var unsure []*source
	for i := range f.sources {
		s := &f.sources[i]
		if s.err == nil {
			s.err = f.mayRead(s.part)
		}
		if s.err != nil {
			continue
		}
		s.part.Traffic.Read()
		s.preferred = f.preferredFor(s.part)
		if s.preferred != 0 {
			continue
		}
		f.client.Note(roster.Use{Kind: roster.Fetch, Stream: s.topic})
		if s.start < s.part.Start() || s.start > s.part.High() {
			unsure = append(unsure, s)
		}
	}
	if len(unsure) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(f.ctx, replica.ConfirmTime)
	defer cancel()
	for _, s := range unsure {
		p := s.part
		s.err = p.Confirm(ctx)
		switch {
		case s.err != nil:
		case s.start > p.High():
			s.err = p.BeyondError(s.start, p.High())
		case s.start < p.Start():
			s.err = p.DeletedError(s.start)
		}
	}
}

// wait returns when a partition may have more, or the client's quota may allow more.
func (f *fetching) wait(woken chan struct{}) {
	wait := lookEvery
	if delay := f.meter.Delay(quota.Read); delay > 0 {
		wait = delay
		woken = nil
	} else if f.behind() {
		return
	}
	timer := time.NewTimer(min(wait, time.Until(f.deadline)))
	defer timer.Stop()
	select {
	case <-woken:
	case <-timer.C:
	case <-f.ctx.Done():
	}
}

// behind reports whether a source has offsets that no round has looked at.
func (f *fetching) behind() bool {
	for i := range f.sources {
		if s := &f.sources[i]; s.next < s.part.High() {
			return true
		}
	}
	return false
}

// round reads what the partitions have. The first record comes whatever its size is, so the partitions take turns to be first.
func (f *fetching) round() {
	if issuers.Expired(&f.id) != nil { // clients renew their token between requests, and would show an error to the application
		f.found = true
		return
	}
	allowed := f.meter.Delay(quota.Read) == 0
	invalid := f.valid()
	for i, first := 0, f.turn; i < len(f.sources); i++ {
		at := (first + i) % len(f.sources)
		s := &f.sources[at]
		if s.err == nil && s.preferred == 0 && f.server.Draining.Load() { // the node may have begun to stop during the wait
			s.preferred = f.preferredFor(s.part)
		}
		if s.err == nil && s.preferred == 0 {
			err := f.look(s, allowed)
			if invalid == nil && s.batch.count > 0 { // the read may have waited for newer ACLs
				invalid, err = f.valid(), cmp.Or(f.mayRead(s.part), err)
			}
			s.err = cmp.Or(invalid, err)
		}
		if s.batch.count > 0 && f.turn == first {
			f.turn = at + 1
		}
		f.found = f.found || s.err != nil || s.batch.count > 0 || s.preferred != 0
	}
}

// look reads from a source, if that is allowed. It returns an error if the client cannot wait for records here.
func (f *fetching) look(s *source, allowed bool) error {
	p := s.part
	high := p.High() // before the rights are checked: later records may have a new subject
	if p.Gone.Load() {
		return f.server.replicas.GoneError(p)
	}
	if err := f.mayRead(p); err != nil {
		return err
	}
	if s.next >= high && p.Stale() {
		return errCutOff
	}
	if s.next >= high || !allowed || f.reserved && (f.room <= 0 || f.records <= 0) && f.found {
		return nil
	}
	if err := f.reserve(); err != nil {
		return err
	}
	err := f.read(s, high)
	p.YieldIfDamaged(err)
	if s.batch.count > 0 { // the next Fetch meets the error again
		return nil
	}
	if replica.Unread(err).Why == replica.Deleted {
		return cmp.Or(p.Confirm(f.ctx), err)
	}
	return err
}

// reserve takes the memory for the response, and makes the response as small as memory and the client's quota require.
func (f *fetching) reserve() error {
	if f.reserved {
		return nil
	}
	f.reserved = true
	if rates := f.meter.Rates(quota.Read); rates != (wire.Rates{}) {
		f.room = min(f.room, int(mostFetch*f.meter.Part(0, mostFetch)))
		f.records = max(int(mostFetch*f.meter.Part(mostFetch, 0)), 1)
	}
	for ; f.room > leastFetch; f.room /= 2 {
		if f.held.TakeSpare(2 * int64(f.room)) { // for the batches, and for the frame
			return nil
		}
	}
	return f.take(2 * leastFetch)
}

// read adds the records below high to the batch of a source, as many as fit.
func (f *fetching) read(s *source, high uint64) error {
	reader := s.part.Reader(s.next)
	defer reader.Close()
	room := min(s.room, f.room)
	full := false
	defer func() { f.room -= len(s.batch.b) }()
	visit := func(r *replica.Record) bool {
		fits := room
		if !f.found && s.batch.count == 0 {
			fits = math.MaxInt
		}
		out := f.converter.Out(s.topic, r.Record)
		if s.batch.appendTime {
			out.Time = r.Stored
		}
		full = f.records == 0 || !s.batch.add(r.Offset, &out, fits)
		if full {
			s.next = r.Offset
			return false
		}
		s.next = r.Offset + 1
		f.records--
		return true
	}
	for passed, large := 0, 0; s.next < high && (passed < mostPassed || f.needsRecord(s)); passed++ {
		reader.Allow(large)
		chunk, err := reader.Next(high, min(max(room-len(s.batch.b), 1), replica.ChunkBytes))
		large = memory.Needs(err)
		if large > 0 {
			if f.found || s.batch.count > 0 { // the partition has its turn to be first
				return nil
			}
			err := cmp.Or(f.awaitLarge(large), f.mayRead(s.part))
			if _, crowded := errors.AsType[*memory.FullError](err); crowded || issuers.Expired(&f.id) != nil { // the client gets no record, and asks again
				return nil
			} else if err != nil {
				return err
			}
			continue
		}
		if err == nil {
			err = chunk.While(visit)
		}
		if err != nil || full {
			return err
		}
		s.next = max(s.next, min(reader.Position(), high))
	}
	return nil
}

// awaitLarge waits for the memory of a record that is to be the whole response.
func (f *fetching) awaitLarge(size int) error {
	ctx, cancel := context.WithDeadline(f.ctx, f.deadline.Add(largeWait))
	defer cancel()
	return f.held.AwaitLarge(ctx, fetchCopies*size)
}

// mostPassed is how many reads a source gets in one round. Offsets without records fill no response, and must not keep the others waiting.
const mostPassed = 64

// needsRecord reports whether the client would repeat its Fetch: in a message set, only a record takes it past a gap.
func (f *fetching) needsRecord(s *source) bool {
	return s.batch.version < fetchBatches && s.batch.count == 0 && f.ctx.Err() == nil
}

// tell fills in the response for a source.
func (f *fetching) tell(s *source, req *kmsg.FetchRequest) {
	told := s.told
	told.RecordBatches = []byte{}
	told.HighWatermark = -1
	told.ErrorCode = storageErrorSince(fetchStorageError, req.Version, f.code(inTopic(s.topic, s.err)))
	if s.err != nil {
		s.preferred = f.fallbackFor(s, told.ErrorCode)
	}
	if s.preferred != 0 {
		told.ErrorCode = 0
		told.PreferredReadReplica = int32(s.preferred)
	}
	if s.err != nil || s.preferred != 0 {
		return
	}
	if req.IsolationLevel == readCommitted { // Kafka sends null only to other readers
		told.AbortedTransactions = []kmsg.FetchResponseTopicPartitionAbortedTransaction{}
	}
	told.HighWatermark = int64(s.part.High())
	told.LogStartOffset = int64(s.part.Start())
	told.LastStableOffset = told.HighWatermark
	told.RecordBatches = s.batch.finish(s.start, s.next)
	if records, size := s.batch.count, len(told.RecordBatches); records > 0 {
		f.server.port.Counts().Fetched.Add(1, uint64(records), uint64(size))
		s.part.Count.Delivered.Add(1, uint64(records), uint64(size))
		f.client.Read(records, size)
		f.meter.Charge(quota.Read, records, size)
	}
}
