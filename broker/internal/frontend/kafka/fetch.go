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
	// maxFetchBytes is the most bytes of records in a response.
	maxFetchBytes = 4 << 20
	// minFetchBytes is how far that limit shrinks if memory is short.
	minFetchBytes = 64 << 10
	// maxWait is how long a Fetch waits at most.
	maxWait = time.Minute
	// recheckInterval is how often a waiting Fetch checks whether its replicas are partitioned or gone, and whether the
	// client still has its permissions.
	recheckInterval = 500 * time.Millisecond
	// readCommitted is the isolation level of a client that skips aborted transactions.
	readCommitted = 1
)

// fetchRequest is a Fetch request in progress. The front end answers as soon as it has a record, whatever MinBytes
// says, because records that waited in the front end could be erased meanwhile. There are no fetch sessions.
type fetchRequest struct {
	finder
	sources   []source
	zone      string // the client's zone, if it should read from a replica there; see rack.go
	deadline  time.Time
	converter kafkarecord.Converter

	room, records int  // how many bytes and records the response may still get
	reserved      bool // reserve has taken the memory for the response
	canAnswer     bool // a source has a record, an error or a preferred node
}

// source is a partition of a Fetch.
type source struct {
	topic       string
	response    *kmsg.FetchResponseTopicPartition
	part        *replica.Partition
	start, next uint64 // offsets; the batch covers those between them
	room        int    // how many bytes of records the client accepts from this partition
	batch       fetchedBatch
	err         error
	preferred   uint64 // the node at which the client should read instead; 0: this one
}

// fetch reads records from the requested partitions. If there are none, it waits for some, until the request's deadline.
func (c *conn) fetch(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
	if req.SessionID != 0 && req.SessionEpoch > 0 {
		// The request is incremental, and there are no sessions. With the epochs 0 and -1, a request names all its
		// partitions, so it can be served.
		resp.ErrorCode = kerr.FetchSessionIDNotFound.Code
		return
	}
	f := &fetchRequest{
		conn:     c,
		room:     min(int(req.MaxBytes), maxFetchBytes),
		records:  math.MaxInt,
		deadline: time.Now().Add(min(time.Duration(req.MaxWaitMillis)*time.Millisecond, maxWait)),
	}
	f.zone = c.server.readZoneOf(req.Rack)
	if f.zone != "" {
		c.server.lastRackFetch.Store(new(time.Now()))
	}
	woken := make(chan struct{}, 1)
	wake := func() { env.Signal(woken) }
	for _, t := range req.Topics {
		result := kmsg.FetchResponseTopic{
			Topic:      t.Topic,
			Partitions: make([]kmsg.FetchResponseTopicPartition, len(t.Partitions)),
		}
		for i, asked := range t.Partitions {
			result.Partitions[i].Default()
			result.Partitions[i].Partition = asked.Partition
			s := source{
				topic:    t.Topic,
				response: &result.Partitions[i],
				start:    uint64(asked.FetchOffset),
				next:     uint64(asked.FetchOffset),
				room:     int(asked.PartitionMaxBytes),
			}
			s.part, s.err = f.partition(t.Topic, asked.Partition)
			if s.err == nil {
				s.batch = fetchedBatch{version: req.Version, appendTime: usesLogAppendTime(s.part.Stream())}
				defer s.part.CommitWatchers.Add(wake)()
			}
			f.sources = append(f.sources, s)
		}
		resp.Topics = append(resp.Topics, result)
	}
	f.checkOffsets()
	f.readAll()
	for !f.canAnswer && time.Now().Before(f.deadline) && c.ctx.Err() == nil {
		f.wait(woken)
		f.readAll()
	}
	for i := range f.sources {
		f.fillResponse(&f.sources[i], req)
	}
}

// checkOffsets checks the client's permissions and the requested offsets. After OFFSET_OUT_OF_RANGE, a client resets
// its position. So it gets that error only after the leader has confirmed the bounds of the log.
func (f *fetchRequest) checkOffsets() {
	var outOfRange []*source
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
			outOfRange = append(outOfRange, s)
		}
	}
	if len(outOfRange) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(f.ctx, replica.ConfirmTime)
	defer cancel()
	for _, s := range outOfRange {
		p := s.part
		s.err = p.Confirm(ctx)
		switch {
		case s.err != nil:
			// The bounds are not confirmed, so the client gets the error of Confirm. If no case applies, the replica
			// has caught up, and the offset is valid.
		case s.start > p.High():
			s.err = p.BeyondError(s.start, p.High())
		case s.start < p.Start():
			s.err = p.DeletedError(s.start)
		}
	}
}

// wait returns when a partition may have more, or the client's quota may allow more.
func (f *fetchRequest) wait(woken chan struct{}) {
	wait := recheckInterval
	if delay := f.meter.Delay(quota.Read); delay > 0 {
		// New records cannot be read before the quota allows it, so they must not end the wait.
		wait = delay
		woken = nil
	} else if f.hasUnread() {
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

// hasUnread reports whether a source has offsets that readAll has not read yet.
func (f *fetchRequest) hasUnread() bool {
	for i := range f.sources {
		if s := &f.sources[i]; s.next < s.part.High() {
			return true
		}
	}
	return false
}

// readAll reads once from each source. The first record of a response may exceed the size limits, so the partitions
// take turns at being read first.
func (f *fetchRequest) readAll() {
	if issuers.Expired(&f.id) != nil {
		// The response is empty instead of an error. Clients renew their token between requests, but would show an
		// error to the application.
		f.canAnswer = true
		return
	}
	quotaAllows := f.meter.Delay(quota.Read) == 0
	identityErr := f.checkIdentity()
	first := f.firstPartition
	for i := range f.sources {
		at := (first + i) % len(f.sources)
		s := &f.sources[at]
		if s.err == nil && s.preferred == 0 && f.server.Draining.Load() { // the node may have begun to stop during the wait
			s.preferred = f.preferredFor(s.part)
		}
		if s.err == nil && s.preferred == 0 {
			err := f.readSource(s, quotaAllows)
			if identityErr == nil && s.batch.count > 0 {
				// The ACLs may have changed during the read, so they are checked again before records are sent.
				identityErr = f.checkIdentity()
				err = cmp.Or(f.mayRead(s.part), err)
			}
			s.err = cmp.Or(identityErr, err)
		}
		if s.batch.count > 0 && f.firstPartition == first {
			// This is the first source with records. The next Fetch begins with the source after it.
			f.firstPartition = at + 1
		}
		f.canAnswer = f.canAnswer || s.err != nil || s.batch.count > 0 || s.preferred != 0
	}
}

// readSource reads from one source, if the quota allows it and the response has room. It returns an error if the client
// cannot wait for records on this node.
func (f *fetchRequest) readSource(s *source, quotaAllows bool) error {
	p := s.part
	// The high watermark is read before the permissions are checked. A later record may have a subject that the stream
	// has gained after the check.
	high := p.High()
	if p.Gone.Load() {
		return f.server.replicas.GoneError(p)
	}
	if err := f.mayRead(p); err != nil {
		return err
	}
	if s.next >= high && p.Stale() {
		// A stale replica cannot know whether there are newer records, so the client must not wait here.
		return errCutOff
	}
	responseFull := f.reserved && (f.room <= 0 || f.records <= 0) && f.canAnswer
	if s.next >= high || !quotaAllows || responseFull {
		return nil
	}
	if err := f.reserve(); err != nil {
		return err
	}
	err := f.read(s, high)
	p.YieldIfDamaged(err)
	if s.batch.count > 0 { // send the records before the error; the next Fetch gets the error
		return nil
	}
	if replica.AsReadError(err).Why == replica.Deleted {
		// The client would reset its position, so the leader must confirm the log start first, as in checkOffsets.
		return cmp.Or(p.Confirm(f.ctx), err)
	}
	return err
}

// reserve takes the memory for the response, and makes the response as small as memory and the client's quota require.
func (f *fetchRequest) reserve() error {
	if f.reserved {
		return nil
	}
	f.reserved = true
	if rates := f.meter.Rates(quota.Read); rates != (wire.Rates{}) {
		// Part is the fraction of so many records and bytes that the quota allows at once.
		f.room = min(f.room, int(maxFetchBytes*f.meter.Part(0, maxFetchBytes)))
		f.records = max(int(maxFetchBytes*f.meter.Part(maxFetchBytes, 0)), 1)
	}
	// The response is halved until spare memory covers it. Only for the smallest size does the request wait.
	for ; f.room > minFetchBytes; f.room /= 2 {
		if f.requestMemory.TakeSpare(2 * int64(f.room)) { // for the batches, and for the frame
			return nil
		}
	}
	return f.reserveMemory(2 * minFetchBytes)
}

// read adds the records below high to the batch of a source, as many as fit.
func (f *fetchRequest) read(s *source, high uint64) error {
	reader := s.part.Reader(s.next)
	defer reader.Close()
	room := min(s.room, f.room)
	full := false
	defer func() { f.room -= len(s.batch.buf) }()
	visit := func(r *replica.Record) bool {
		limit := room
		if !f.canAnswer && s.batch.count == 0 { // the first record of a response may have any size
			limit = math.MaxInt
		}
		out := f.converter.Out(s.topic, r.Record)
		if s.batch.appendTime {
			out.Time = r.Stored
		}
		full = f.records == 0 || !s.batch.add(r.Offset, &out, limit)
		if full {
			s.next = r.Offset
			return false
		}
		s.next = r.Offset + 1
		f.records--
		return true
	}
	largeBytes := 0 // the size of a large record that the last read needed memory for
	for reads := 0; s.next < high && (reads < maxReadsPerSource || f.needsRecord(s)); reads++ {
		reader.Allow(largeBytes)
		chunk, err := reader.Next(high, min(max(room-len(s.batch.buf), 1), replica.ChunkBytes))
		largeBytes = memory.Needs(err)
		if largeBytes > 0 {
			if f.canAnswer || s.batch.count > 0 {
				// A large record must be the whole response. It waits for a Fetch in which this partition is read
				// first.
				return nil
			}
			err := cmp.Or(f.awaitLarge(largeBytes), f.mayRead(s.part))
			_, noMemory := errors.AsType[*memory.FullError](err)
			if noMemory || issuers.Expired(&f.id) != nil { // the client gets no record, and asks again
				return nil
			}
			if err != nil {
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
		// The chunk may end with offsets that have no record, which visit has not seen.
		s.next = max(s.next, min(reader.Position(), high))
	}
	return nil
}

// awaitLarge waits for the memory of a record that is to be the whole response.
func (f *fetchRequest) awaitLarge(size int) error {
	ctx, cancel := context.WithDeadline(f.ctx, f.deadline.Add(largeWait))
	defer cancel()
	return f.requestMemory.AwaitLarge(ctx, fetchCopies*size)
}

// maxReadsPerSource limits the reads of one source in readAll. Offsets without records do not fill the response, and
// must not keep the other sources waiting.
const maxReadsPerSource = 64

// needsRecord reports whether read must continue past maxReadsPerSource until it finds a record. An old client gets a
// message set, which cannot say that offsets are empty. Without a record, that client would repeat the same Fetch.
func (f *fetchRequest) needsRecord(s *source) bool {
	return s.batch.version < fetchBatches && s.batch.count == 0 && f.ctx.Err() == nil
}

// fillResponse fills in the response for a source.
func (f *fetchRequest) fillResponse(s *source, req *kmsg.FetchRequest) {
	result := s.response
	result.RecordBatches = []byte{}
	result.HighWatermark = -1
	result.ErrorCode = storageErrorSince(fetchStorageError, req.Version, f.errorCode(inTopic(s.topic, s.err)))
	if s.err != nil {
		s.preferred = f.fallbackFor(s, result.ErrorCode)
	}
	if s.preferred != 0 {
		result.ErrorCode = 0
		result.PreferredReadReplica = int32(s.preferred)
	}
	if s.err != nil || s.preferred != 0 {
		return
	}
	if req.IsolationLevel == readCommitted { // Kafka sends null only to other readers
		result.AbortedTransactions = []kmsg.FetchResponseTopicPartitionAbortedTransaction{}
	}
	result.HighWatermark = int64(s.part.High())
	result.LogStartOffset = int64(s.part.Start())
	result.LastStableOffset = result.HighWatermark
	result.RecordBatches = s.batch.finish(s.start, s.next)
	if records, size := s.batch.count, len(result.RecordBatches); records > 0 {
		f.server.port.Counts().Fetched.Add(1, uint64(records), uint64(size))
		s.part.Count.Delivered.Add(1, uint64(records), uint64(size))
		f.client.Read(records, size)
		f.meter.Charge(quota.Read, records, size)
	}
}
