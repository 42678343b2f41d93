package raft

import (
	"bytes"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/sources"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft/internal/entryfmt"
	"github.com/tidewire/tidewire/storage"
)

// duplicatesLocked returns a *DuplicateError if the partition already has records of a batch, by their ids or their
// sources. It ignores records that are lost, and, if window is above 0, ids older than window.
func (p *Partition) duplicatesLocked(ids []byte, window time.Duration, withSource []sourced) error {
	if p.state.ids.len() == 0 && len(withSource) == 0 {
		return nil
	}
	var now int64
	if window > 0 {
		now = p.cfg.Clock().UnixMilli()
	}
	var dup *DuplicateError
	for i := 0; i < len(ids); i += wire.IDBytes {
		index := uint32(i / wire.IDBytes)
		offset, stored := p.findIDLocked(wire.ID(ids[i:]), window, now)
		if len(withSource) > 0 && withSource[0].index == index {
			if withSource[0].verdict == sources.Stored {
				offset = withSource[0].offset
				stored = true
			}
			withSource = withSource[1:]
		}
		if !stored {
			continue
		}
		if dup == nil {
			dup = new(DuplicateError)
			dup.Quorum, dup.Voters = p.proposer.Quorum()
		}
		dup.Records = append(dup.Records, DuplicateRecord{Index: index, Offset: offset})
	}
	if dup == nil {
		return nil
	}
	return dup
}

// findIDLocked returns the offset of the record with an id, as duplicatesLocked counts it. now is in Unix ms.
func (p *Partition) findIDLocked(id wire.ID, window time.Duration, now int64) (offset storage.Offset, ok bool) {
	offset, stamp, ok := p.state.ids.find(id)
	if !ok {
		return 0, false
	}
	lost := p.cfg.Lost != nil && p.cfg.Lost(offset)
	expired := window > 0 && now-p.StoredAt(offset, stamp, now) >= windowMillis(window)
	return offset, !lost && !expired
}

// windowMillis converts a window above 0 to ms, but at least 1, because the times of entries are no finer.
func windowMillis(window time.Duration) int64 { return max(window.Milliseconds(), 1) }

// conditionsLocked checks the conditions of a batch that is not a duplicate. Then it claims the batch's ids until the
// batch is committed, or leadership is lost. If the answer depends on records that are still in flight, it is
// ErrUndecided: they may yet be lost.
func (p *Partition) conditionsLocked(c *wire.Conditions) error {
	if c.AtOffset && storage.Offset(c.Offset) != p.tail {
		// The expected offset lies among records in flight. If they are lost, the log may end there after all.
		if at := storage.Offset(c.Offset); at >= p.state.end && at < p.tail {
			return &UndecidedError{RetryAfter: p.retryAfterLocked()}
		}
		return &OffsetError{Expected: storage.Offset(c.Offset), Next: p.tail}
	}
	for i := 0; i < len(c.IDs); i += wire.IDBytes {
		id := wire.ID(c.IDs[i:])
		if id == (wire.ID{}) {
			continue // the record has no id
		}
		// The id is claimed either by an earlier record of this batch, which is the client's error, or by a batch in
		// flight, which may still be lost.
		if _, taken := p.claimed[id]; taken {
			p.releaseLocked(c.IDs[:i])
			for before := 0; before < i; before += wire.IDBytes {
				if bytes.Equal(c.IDs[before:before+wire.IDBytes], id[:]) {
					return ErrRepeatedID
				}
			}
			return &UndecidedError{RetryAfter: p.retryAfterLocked()}
		}
		if p.claimed == nil {
			p.claimed = make(map[wire.ID]struct{}, len(c.IDs)/wire.IDBytes)
		}
		p.claimed[id] = struct{}{}
	}
	return nil
}

// releaseLocked gives up the claims on the ids of a batch that is not accepted after all.
func (p *Partition) releaseLocked(ids []byte) {
	for i := 0; i < len(ids); i += wire.IDBytes {
		delete(p.claimed, wire.ID(ids[i:]))
	}
}

// addIDs notes the ids of a batch whose first record is the next one of the entry.
func (o *outgoing) addIDs(ids []byte) {
	o.ids = slices.Grow(o.ids, len(ids)/wire.IDBytes)
	for i := 0; i < len(ids); i += wire.IDBytes {
		if id := wire.ID(ids[i:]); id != (wire.ID{}) {
			o.ids = append(o.ids, entryfmt.ID{Record: uint32(o.records) + uint32(i/wire.IDBytes), Id: id})
		}
	}
}
