package client

import (
	"context"
	"errors"

	"github.com/tidewire/tidewire/proto/wire"
)

// A record above wire.MaxBatch travels alone in a large batch. The producer first sends ANNOUNCE, and sends the batch only
// when the node has reserved memory for it and has answered with CONTINUE.

// framingBytes is an upper bound of the bytes that a batch needs in addition to the cost of its only record.
const framingBytes = 64

// checkSize returns ErrTooLarge if a stream does not take a record of this cost. The limit may have risen, so the
// client asks the cluster before it refuses.
func (c *Client) checkSize(ctx context.Context, st *stream, m *Message, cost int64) error {
	if cost+framingBytes <= int64(st.limit().Bytes()) {
		return nil
	}
	headers := make([]wire.Header, len(m.Headers))
	for i, h := range m.Headers {
		headers[i] = wire.Header{Name: []byte(h.Name), Value: h.Value}
	}
	size := wire.SizeOf(m.Subject, m.Key, m.Value, headers)
	refusal := st.limit().Check(st.name, size)
	if refusal != nil && size.Record <= wire.MaxRecord {
		fresh, err := c.askStreamOf(ctx, m.Subject, false)
		if err != nil {
			return err
		}
		refusal = fresh.limit().Check(fresh.name, size)
	}
	if e, refused := errors.AsType[*wire.Error](refusal); refused {
		return fromWire(e)
	}
	return nil
}

// limit returns max_record_bytes, as the client has last heard it.
func (st *stream) limit() wire.RecordLimit { return wire.RecordLimit(st.recordLimit.Load()) }

// announcement is a large batch that waits for CONTINUE. It counts as in flight, and later batches wait behind it.
type announcement struct {
	batch *batch // nil: there is none
	frame []byte
}

// large reports whether the batch needs an ANNOUNCE.
func (b *batch) large() bool { return len(b.buf)-wire.HeaderBytes > wire.MaxBatch }

// announceLocked asks the node for memory for the frame of a large batch.
func (p *producer) announceLocked(s *session, b *batch, frame []byte) {
	header, raw := b.decode()
	var rec wire.Record
	it := header.Iterate(raw)
	it.Next(&rec)
	p.announced = announcement{batch: b, frame: frame}
	announce := wire.Announce{
		Sequence:    b.first,
		RecordBytes: uint32(rec.Size()),
		BodyBytes:   uint32(len(frame) - wire.HeaderBytes),
	}
	s.cn.out.add(announce.AppendTo(nil, s.corr))
}

// continued handles CONTINUE: it sends the announced batch, and then the batches that waited behind it.
func (p *producer) continued(s *session) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.session != s {
		return nil
	}
	if p.announced.batch == nil {
		return protocolError("CONTINUE without ANNOUNCE")
	}
	s.cn.out.add(p.announced.frame)
	p.announced = announcement{}
	p.sendLocked()
	s.cn.out.writeSoon()
	return nil
}
