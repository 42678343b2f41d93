package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/proto/wire"
)

// Fetched is the result of one Fetch. The application may keep the records. They share memory, so one record keeps the
// memory of all.
type Fetched struct {
	Records       []Record
	Next          uint64 // to continue, call Fetch with FromOffset(Next)
	HighWatermark uint64 // offset after the last record that can be read now
	LogStart      uint64 // offset of the first record that is still stored
	StreamID      uint64 // as Record.StreamID, also if there are no records
}

// Fetch reads records of one partition, by default from the first record. It returns one page of at most MaxBytes. A
// page can also be shorter: more records exist while Next is below HighWatermark. If there are none after MaxWait, the
// result is empty and there is no error.
//
// If no replica has all the records that this client has seen before, Fetch asks the replicas again, up to five
// times. Then it returns what they have.
//
// Errors: ErrUnknownStream, ErrUnknownPartition, ErrOffsetRange (Value is the log start, or the high
// watermark for an offset above it), ErrDataLoss (Value is the first offset after the damage), ErrChecksum.
func (c *Client) Fetch(ctx context.Context, stream string, partition uint32, opts ...FetchOption) (*Fetched, error) {
	cfg := fetchConfig{maxBytes: wire.MaxBatch}
	for _, o := range opts {
		o.fetch(&cfg)
	}
	if cfg.maxBytes < 1 || cfg.maxWait < 0 || cfg.maxWait.Milliseconds() > math.MaxUint32 {
		return nil, fmt.Errorf("tidewire: Fetch: MaxBytes %d or MaxWait %v is out of range", cfg.maxBytes, cfg.maxWait)
	}
	st, err := c.streamByName(ctx, stream)
	if err != nil {
		return nil, err
	}
	m := wire.Fetch{
		Stream:    st.id,
		Partition: partition,
		Start:     cfg.start,
		MaxBytes:  uint32(min(cfg.maxBytes, wire.MaxBatch)),
		MaxWait:   cfg.maxWait.Round(time.Millisecond),
		Read:      cfg.read,
		MinOffset: cfg.min,
		Filter:    cfg.filter,
		Newest:    cfg.newest,
		Bucket:    cfg.newest && cfg.bucket,
	}
	if cfg.maxBytes > wire.MaxBatch && !cfg.newest { // the last frame of a page may have a whole batch more
		m.PageBytes = uint32(min(cfg.maxBytes-wire.MaxBatch, link.MaxWindow))
	}
	cfg.tombstones.ask(&m)
	if cfg.start.From == wire.FromLast {
		// The batch with the last record may begin before that record, so
		// the client needs the record's offset to leave out the others.
		m.Start, err = c.lastOf(ctx, stream, partition, cfg.filter, cfg.start.Value)
		if err != nil {
			return nil, err
		}
	}
	st, got, err := c.readNamed(ctx, st, &m)
	cfg.tombstones.note(err)
	if err != nil {
		return nil, err
	}
	got.limit(cfg.maxBytes)
	from := uint64(0)
	switch m.Start.From {
	case wire.FromOffset:
		from = m.Start.Value
	case wire.FromFirst:
		from = got.LogStart
	}
	out, err := got.decode(st, from)
	if err == nil {
		out.StreamID = st.id
	}
	return out, err
}

// part is the undecoded answer to one FETCH: the header of its last frame, and the runs (encoded batches with their
// first offset) of all its frames.
type part struct {
	wire.RecordsHeader
	runs       []byte
	scattered  bool // the node says that keys may be in any partition (kvscattered.go)
	oneSubject bool // Fetch.Bucket was not sent, because the node lacks wire.FeatureBuckets

	// Where the last frame with records begins: its byte position in runs, and its first offset.
	lastAt    int
	lastFirst uint64
}

// limit drops the last frame of a page if the page exceeds maxBytes. That happens if the frame has a large record.
func (p *part) limit(maxBytes int) {
	if len(p.runs) > maxBytes && p.lastAt > 0 {
		p.runs = p.runs[:p.lastAt]
		p.Next = p.lastFirst
	}
}

// readNamed calls read. If the stream was deleted, it looks the name up again, and reads from the stream that has the
// name now. It returns the stream that it has read.
func (c *Client) readNamed(ctx context.Context, st *stream, m *wire.Fetch) (*stream, *part, error) {
	got, err := c.read(ctx, st, m)
	if errors.Is(err, ErrUnknownStream) {
		c.topology.forget(st.id)
		st, err = c.streamByName(ctx, st.name)
		if err == nil {
			m.Stream = st.id
			got, err = c.read(ctx, st, m)
		}
	}
	return st, got, err
}

// read calls fetch until it succeeds, or fails with an error that a retry cannot cure.
func (c *Client) read(ctx context.Context, st *stream, m *wire.Fetch) (*part, error) {
	for attempt := 0; ; attempt++ {
		out, behind, err := c.fetch(ctx, st, m)
		goodEnough := !behind || attempt >= catchUpAttempts
		switch {
		case err == nil && goodEnough:
			out.HighWatermark = max(out.HighWatermark, out.Next) // Next may come from a replica that has more records
			return out, nil
		case err == nil:
			// Every replica that answered is behind what this client has seen. The replicas may have changed, so look
			// again.
			c.refreshPlaces(st, m.Partition)
			if err = c.sleep(ctx, attempt, 0); err == nil {
				continue
			}
		case errors.Is(err, ErrAuth): // final if no other node accepts the client either
			if _, lockedOut := c.main(ctx); lockedOut != nil {
				return nil, lockedOut
			}
			fallthrough
		default:
			err = c.retry(ctx, attempt, repeatable, err)
		}
		if err != nil {
			return nil, err
		}
	}
}

// catchUpAttempts is how often the client asks all replicas again for
// records that it has seen before. Then it returns what they have.
const catchUpAttempts = 5

// fetch asks the replicas of a partition in turn. It returns the first answer that has records, or that shows that the
// replica has everything that this client has seen. If there is no such answer, behind is true and out is the last answer.
func (c *Client) fetch(ctx context.Context, st *stream, m *wire.Fetch) (out *part, behind bool, err error) {
	at := c.currentPlace(st, m.Partition)
	nodes := st.readOrder(c, m.Partition)
	if len(nodes) == 0 { // the cluster does not say where the replicas are
		cn, err := c.main(ctx)
		if err == nil {
			out, err = c.fetchFrom(ctx, cn, m)
		}
		return out, false, err
	}
	// A replica that is behind would return records that exist already.
	needsEnd := m.Start.From == wire.FromNext || m.Latest > 0
	if needsEnd && at.leader != 0 {
		nodes = append([]uint64{at.leader}, nodes...)
	}
	// need is the high watermark that a replica must have reached. The partition's producer remembers the highest one
	// that this client has seen, also if it publishes nothing.
	var seen *producer
	need := uint64(0)
	if all := *st.producers.Load(); int64(m.Partition) < int64(len(all)) {
		seen = all[m.Partition]
		need = seen.knownEnd.Load()
	}
	ask := *m
	if m.Read == wire.ReadMinOffset {
		need = max(need, m.MinOffset+1)
	}
	for _, node := range nodes {
		cn, e := c.connToNode(ctx, node)
		if e == nil {
			var got *part
			got, e = c.fetchFrom(ctx, cn, &ask)
			if e == nil {
				if seen != nil {
					seen.raiseKnownEnd(got.HighWatermark)
				}
				if len(got.runs) > 0 || got.HighWatermark >= need {
					return got, false, nil
				}
				// This replica is behind. Keep its empty answer in case no other replica has more.
				out = got
				ask.MaxWait = 0 // the first replica has waited
				continue
			}
		}
		if !anotherMayAnswer(e) || ctx.Err() != nil || c.ctx.Err() != nil {
			return nil, false, e
		}
		if cn != nil && errors.Is(e, ErrNotLeader) { // the replica is cut off or lags
			c.avoid(cn)
		}
		err = e
	}
	if out != nil {
		return out, true, nil
	}
	c.refreshPlaces(st, m.Partition)
	return nil, false, err
}

// anotherMayAnswer reports whether another replica may answer after this error.
func anotherMayAnswer(err error) bool {
	if e, ok := errors.AsType[*Error](err); ok && e.Code == wire.CodeDataLoss {
		return e.Retriable // the records are corrupt only on that node
	}
	return errors.Is(err, ErrDisconnected) || errors.Is(err, ErrNotLeader) || errors.Is(err, sentinel(wire.CodeShutdown))
}

// fetchFrom sends the FETCH to one node, and follows up to three redirects.
func (c *Client) fetchFrom(ctx context.Context, cn *conn, m *wire.Fetch) (*part, error) {
	for attempt := 0; ; attempt++ {
		ask := *m
		if !cn.hasBuckets() {
			ask.Bucket = false // the node lists only the subject of the bucket
			ask.Tombstones = false
		}
		frames, err := cn.call(ctx, ask.AppendTo)
		pageBegun := ask.PageBytes > 0 && len(frames) > 0 // a page ends at an error, which the next fetch gets if it lasts
		if err == nil || pageBegun {
			got, err := joinFrames(m, frames)
			if err == nil {
				got.oneSubject = m.Bucket && !ask.Bucket
			}
			return got, err
		}
		var r *redirect
		if !errors.As(err, &r) || attempt == 3 {
			return nil, err
		}
		cn, err = c.connWithTimeout(ctx, r.leader)
		if err != nil {
			return nil, err
		}
	}
}

// joinFrames combines the RECORDS frames that answer the FETCH m.
func joinFrames(m *wire.Fetch, frames []wire.Frame) (*part, error) {
	if err := expect(frames, wire.OpRecords); err != nil {
		return nil, err
	}
	p := new(part)
	var runs [][]byte
	size := 0
	for i := range frames {
		some, err := p.Decode(frames[i].Body)
		if err != nil {
			return nil, publicError(err)
		}
		if p.Stream != m.Stream || p.Partition != m.Partition {
			return nil, protocolError("RECORDS of stream %d, partition %d answer a FETCH of %d, %d",
				p.Stream, p.Partition, m.Stream, m.Partition)
		}
		if len(some) > 0 {
			runs = append(runs, some)
			p.runs = some
			p.lastAt = size
			p.lastFirst = p.First
			size += len(some)
		}
	}
	if len(runs) > 1 {
		p.runs = bytes.Join(runs, nil)
	}
	if m.Latest > 0 && p.Next == wire.NextScattered {
		p.scattered = true
		p.Next = p.HighWatermark
	}
	return p, nil
}

// lastOf returns the offset at which the last n records begin. It computes that from the high watermark, and reads
// records only if the range may include offsets that a recovery has skipped.
func (c *Client) lastOf(ctx context.Context, name string, partition uint32, filter string, n uint64) (wire.Start, error) {
	s, err := c.Stream(ctx, name)
	if err != nil {
		return wire.Start{}, err
	}
	if int64(partition) >= int64(len(s.Partitions)) {
		return wire.Start{}, &Error{
			Code:         wire.CodeUnknownPart,
			Stream:       name,
			Partition:    partition,
			HasPartition: true,
			Message: fmt.Sprintf("stream %s has %d partitions, numbered from 0; there is no %d",
				name, len(s.Partitions), partition),
			Value: uint64(len(s.Partitions)),
		}
	}
	p := s.Partitions[partition]
	from := p.HighWatermark - min(n, p.HighWatermark-p.LogStart)
	// After a loss, a recovery continues at a multiple of RecoveryStep.
	mayHaveGap := from/offsets.RecoveryStep < p.HighWatermark/offsets.RecoveryStep
	if mayHaveGap {
		var st *stream
		st, err = c.streamByName(ctx, name)
		if err == nil {
			from, err = c.startOfLast(ctx, st, partition, filter, n, p.LogStart, p.HighWatermark)
		}
	}
	return wire.Start{From: wire.FromOffset, Value: from}, err
}

// decode returns the records of a part from an offset on.
func (p *part) decode(st *stream, from uint64) (*Fetched, error) {
	out := &Fetched{Next: p.Next, HighWatermark: p.HighWatermark, LogStart: p.LogStart}
	var subject subjects
	for rest := p.runs; len(rest) > 0; {
		run, more, err := wire.NextRun(rest)
		if err != nil {
			return nil, publicError(err)
		}
		rest = more
		if err := out.add(st, p.Partition, &run, from, &subject); err != nil {
			return nil, fmt.Errorf("tidewire: %s/%d from offset %d: %w", st.name, p.Partition, run.Base, publicError(err))
		}
		if n := len(out.Records); n > 0 { // in a page, a piece of a batch may come before the whole batch
			from = out.Records[n-1].Offset + 1
		}
	}
	return out, nil
}

// add appends the records of one run.
func (out *Fetched) add(st *stream, partition uint32, run *wire.Run, from uint64, subject *subjects) error {
	base := run.Base
	for rest := run.Batches; len(rest) > 0; {
		b, err := wire.ParseBatch(rest)
		if err != nil {
			return err
		}
		if err := b.Verify(); err != nil {
			return err
		}
		rest = rest[len(b.Bytes):]
		raw, err := b.Raw(nil)
		if err != nil {
			return err
		}
		it := b.Iterate(raw)
		var rec wire.Record
		for it.Next(&rec) {
			offset := base + uint64(rec.OffsetDelta)
			if offset < from {
				continue
			}
			r := Record{
				Stream:    st.name,
				Subject:   subject.string(rec.Subject),
				Partition: partition,
				Offset:    offset,
				Epoch:     run.Epoch,
				Key:       rec.Key,
				Value:     rec.Value,
				time:      rec.Time,
				stored:    int64(run.Time),
				streamID:  st.id,
			}
			if rec.HeaderCount() > 0 {
				raw := rec
				r.raw = &raw
			}
			out.Records = append(out.Records, r)
		}
		if err := it.Err(); err != nil {
			return err
		}
		base += uint64(b.Span)
	}
	return nil
}
