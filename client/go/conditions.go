package client

import (
	"context"
	"encoding/binary"

	"github.com/tidewire/tidewire/proto/wire"
)

// PublishAt does what Publish does, but stores the record only if it gets exactly this offset in its partition. So the
// application knows that nobody has published there since it read the record before. If several applications try the
// same offset, one of them succeeds. The offset belongs to the partition that the key chooses, which may be another one
// after the stream got more partitions.
//
// Otherwise the error is ErrUnexpectedOffset. Its Value is the offset that the record would have got, and nothing is
// stored.
//
// After ErrUnknownOutcome, the application can call PublishAt again with the same message. If the message has an ID and
// is stored, the Ack says that it is a duplicate. Without an ID, the error is ErrUnexpectedOffset, and the application
// must look at the record to see whose it is.
func (c *Client) PublishAt(ctx context.Context, m Message, offset uint64) (Ack, error) {
	return c.publishAndWait(ctx, &m, &terms{id: wire.IDOf(m.ID), atOffset: true, offset: offset})
}

// deposedRounds is how often the client resends a batch whose expected offset is above the end of the partition. The node
// may be a deposed leader. With the default backoff the attempts take over a second, and by then such a node knows it.
const deposedRounds = 7

// terms are the conditions under which one record is stored: an ID, an expected offset, or a state of its key. Ordinary
// records have none.
type terms struct {
	id       wire.ID
	origin   Origin // see hasOrigin; a record with one has an id too
	atOffset bool   // the record must get this offset
	key      wire.KeyCondition
	offset   uint64    // for atOffset, or for the condition wire.KeyAt
	onlyHere bool      // the node must refuse the record if keys may be in other partitions too (kvscattered.go)
	target   *producer // of the partition that gets the record; nil: the key decides
}

// place applies t.target, which overrides the producer p that the key has chosen. It returns the producer to use, and the
// remaining terms, or nil if there are none.
func (t *terms) place(p *producer) (*producer, *terms) {
	if t.target.stream == p.stream {
		p = t.target
	}
	if t.id != (wire.ID{}) { // the id keeps the terms from being empty, so no copy is needed
		return p, t
	}
	left := *t
	left.target = nil
	if left == (terms{}) {
		return p, nil
	}
	return p, &left
}

// needsOwnBatch reports whether the record needs a batch of its own.
func (t *terms) needsOwnBatch() bool { return t.atOffset || t.key != 0 }

// termsOf returns the terms of a plain publish: the message's ID, or nil if it has none.
func termsOf(m *Message) *terms {
	if m.ID == "" {
		return nil
	}
	return new(idTerms(m))
}

// idTerms is a function of its own so that the compiler inlines termsOf, which then does not allocate.
func idTerms(m *Message) terms { return terms{id: wire.IDOf(m.ID)} }

// separateLocked finishes the open batch if a record with these terms cannot join it.
func (p *producer) separateLocked(t *terms) {
	if !p.building() {
		return
	}
	_, seen := p.ids[t.id]
	twice := seen && p.open.conditions != nil
	// A batch must not have the same ID twice. p.ids belongs to an earlier batch unless the open one has conditions.
	if t.needsOwnBatch() || p.builder.Count() >= wire.MaxIDs || twice || !p.open.takesSourceOf(t) {
		p.sealLocked()
	}
}

// addTermsLocked notes the terms of the last record of the open batch.
func (p *producer) addTermsLocked(t *terms) {
	b := p.open
	if b.conditions == nil {
		b.conditions = &wire.Conditions{AtOffset: t.atOffset, Key: t.key, OnlyHere: t.onlyHere, Offset: t.offset}
		clear(p.ids)
	}
	if t.id == (wire.ID{}) {
		return
	}
	if p.ids == nil {
		p.ids = make(map[wire.ID]struct{})
	}
	p.ids[t.id] = struct{}{}
	b.padIDs(p.builder.Count() - 1)
	b.conditions.IDs = append(b.conditions.IDs, t.id[:]...)
	if t.hasOrigin() {
		b.addOrigin(p.builder.Count()-1, &t.origin)
	}
}

// full reports whether the conditions of the batch allow no further record. records is how many it has.
func (b *batch) full(records int) bool {
	if b.conditions == nil {
		return false
	}
	return b.conditions.AtOffset || b.conditions.Key != 0 || records >= wire.MaxIDs
}

// padIDs extends the list of IDs to n records with zero IDs, which mean that a record has none.
func (b *batch) padIDs(n int) {
	if missing := n*wire.IDBytes - len(b.conditions.IDs); missing > 0 {
		b.conditions.IDs = append(b.conditions.IDs, make([]byte, missing)...)
	}
}

// termsAt returns the terms of a record of the batch.
func (b *batch) termsAt(index uint32) *terms {
	if b.conditions == nil {
		return nil
	}
	t := &terms{
		atOffset: b.conditions.AtOffset,
		key:      b.conditions.Key,
		onlyHere: b.conditions.OnlyHere,
		offset:   b.conditions.Offset,
		origin:   b.originAt(index),
	}
	if at := int(index) * wire.IDBytes; at < len(b.conditions.IDs) {
		t.id = wire.ID(b.conditions.IDs[at:])
	}
	if *t == (terms{}) {
		return nil
	}
	return t
}

// conditionsLocked encodes the conditions under which b is sent on a connection, and returns the version of its
// PUBLISH. encoded is nil if there are none.
func (p *producer) conditionsLocked(b *batch, cn *conn) (encoded []byte, version uint8) {
	var c wire.Conditions
	if b.conditions != nil {
		if len(b.conditions.IDs) > 0 {
			b.padIDs(int(b.count))
		}
		if len(b.conditions.Sources) > 0 {
			b.padOrigins(int(b.count))
		}
		c = *b.conditions
	}
	if !cn.hasSources() {
		c.Sources = nil
	}
	if p.gaps && b.first > p.sentEnd {
		// Tell the node how many sequences the producer has given up. Otherwise it would refuse the batch with
		// SEQUENCE_GAP.
		c.Skipped = b.first - p.sentEnd
	}
	if b.conditions == nil && c.Skipped == 0 {
		return nil, 0
	}
	return c.AppendTo(nil), c.Version()
}

// conditionalFrame returns a PUBLISH with conditions. It copies the batch, so that the client can change it after a
// refusal.
func (b *batch) conditionalFrame(corr uint32, conditions []byte, version uint8) []byte {
	frame := make([]byte, 0, len(b.buf)+len(conditions))
	frame = append(frame, b.buf...)
	frame = append(frame, conditions...)
	wire.PutConditionalHeader(frame, corr, len(frame)-wire.HeaderBytes, version)
	return frame
}

// duplicates handles DUPLICATES: the node has refused a batch because it has already stored some of its records. Those
// are acknowledged now, and the others are sent again as after any refusal. They take the last sequence numbers of the
// batch, so that later batches need no change.
func (p *producer) duplicates(s *session, d *wire.Duplicates) error {
	p.mu.Lock()
	defer s.cn.sendWaiting()
	defer p.mu.Unlock()
	if p.session != s {
		return nil
	}
	i := p.findLocked(d.Sequence)
	if i < 0 || d.Records[len(d.Records)-1].Index >= p.queue.at(i).count {
		return protocolError("DUPLICATES about sequence %d, which are not records in flight", d.Sequence)
	}
	b := p.queue.at(i)
	p.answeredLocked(s, b)
	p.paused = true
	p.gaps = true
	p.rounds = 0 // some records have their answer, so there is no reason to slow down
	b.resend = !b.allOrNone
	b.maybeStored = false
	ack := Ack{Stream: p.stream.name, Partition: p.partition, Quorum: int(d.Quorum), Voters: int(d.Voters), Duplicate: true}
	if b.allOrNone {
		ack.Offset = d.Records[0].Offset
		p.c.stats.duplicates.Add(uint64(b.count))
		p.resolveLocked(b, ack, nil)
	} else {
		p.c.stats.duplicates.Add(uint64(len(d.Records)))
		p.removeDuplicatesLocked(b, d, ack)
	}
	p.queueCallbacksLocked()
	p.removeFinishedLocked()
	p.resendLocked(s)
	p.retireLocked()
	return nil
}

// removeDuplicatesLocked answers the records of a batch that are stored already, and takes them out of it. ack lacks
// only their offsets.
func (p *producer) removeDuplicatesLocked(b *batch, d *wire.Duplicates, ack Ack) {
	rest := d.Records
	removed := b.remove(func(index uint32, done completion) bool {
		if len(rest) == 0 || rest[0].Index != index {
			return false
		}
		ack.Offset = rest[0].Offset
		rest = rest[1:]
		p.raiseKnownEnd(ack.Offset + 1)
		if done.wait != nil {
			done.wait.ack = ack
			done.wait.err = nil
			done.wait.done <- struct{}{}
		} else if done.call != nil {
			done.index = 0
			p.results = append(p.results, batchResult{ack: ack, calls: []completion{done}})
		}
		return true
	})
	if b.count == 0 {
		p.resolveLocked(b, Ack{}, nil)
	} else {
		b.renumber(b.first + uint64(removed))
	}
}

// remove removes the records for which gone returns true, and returns their number. done is the completion of the
// record's call. The other records keep their bytes and the batch keeps its BaseTime, so the batch still fits wherever
// it fitted before. For the byte positions, see proto/wire/batch.go.
func (b *batch) remove(gone func(index uint32, done completion) bool) (removed uint32) {
	old, records := b.decode()
	// These overwrite only what was already read.
	kept := records[:0]
	waits := b.waits[:0]
	calls := b.calls[:0]
	var ids []byte
	var origins []wire.Origin
	if b.conditions != nil {
		ids = b.conditions.IDs[:0]
	}
	moreWaits, moreCalls := b.waits, b.calls
	for i := range b.count {
		length, prefix := binary.Uvarint(records)
		record := records[:prefix+int(length)]
		records = records[len(record):]
		var done completion
		if len(moreWaits) > 0 && moreWaits[0].index == i {
			done = moreWaits[0]
			moreWaits = moreWaits[1:]
		} else if len(moreCalls) > 0 && moreCalls[0].index == i {
			done = moreCalls[0]
			moreCalls = moreCalls[1:]
		}
		if gone(i, done) {
			removed++
			continue
		}
		done.index = i - removed
		if done.wait != nil {
			waits = append(waits, done)
		} else if done.call != nil {
			calls = append(calls, done)
		}
		if at := int(i) * wire.IDBytes; b.conditions != nil && at < len(b.conditions.IDs) {
			ids = append(ids, b.conditions.IDs[at:at+wire.IDBytes]...)
		}
		if b.conditions != nil && int(i) < len(b.conditions.Origins) {
			origins = append(origins, b.conditions.Origins[i])
		}
		kept = append(kept, record...)
	}
	clear(b.waits[len(waits):])
	clear(b.calls[len(calls):])
	b.waits = waits
	b.calls = calls
	if b.conditions != nil {
		b.conditions.IDs = ids
		b.keepOrigins(origins)
	}
	b.count -= removed
	if b.count > 0 {
		b.replaceRecords(&old, kept)
	}
	return removed
}

// replaceRecords replaces the records of the encoded batch, whose header is old. For the byte positions, see
// proto/wire/batch.go.
func (b *batch) replaceRecords(old *wire.Batch, records []byte) {
	const fixedHeaderBytes = 29 // of a batch, up to its subject
	raw := b.buf[wire.HeaderBytes:][:fixedHeaderBytes+len(old.Subject)]
	if old.Compressed() {
		if short := wire.Compress(nil, records); len(short)+4 < len(records) {
			raw = binary.LittleEndian.AppendUint32(raw, uint32(len(records)))
			records = short
		} else {
			// Compression no longer saves space, so store the records as they are.
			raw[9] &^= byte(wire.AttrZstd)
		}
	}
	raw = append(raw, records...)
	binary.LittleEndian.PutUint32(raw, uint32(len(raw)-4))
	binary.LittleEndian.PutUint16(raw[10:], uint16(b.count))
	setChecksum(raw)
	b.buf = append(b.buf[:wire.HeaderBytes], raw...)
}
