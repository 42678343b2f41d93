package raft

import (
	"encoding/binary"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft/internal/entryfmt"
	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// These limits are part of the state machine, like those in partition_producers.go.
const (
	// MaxIDs is how many ids of records a partition remembers. They need at most 22 MiB of memory, and 6 MiB in a
	// snapshot.
	MaxIDs = 1 << 18
	// idRetention is how long a partition remembers an id at least, if there are no more than MaxIDs.
	idRetention = 2 * time.Minute
	// maxIDGap is the longest time between two entries that counts toward idRetention. So on a quiet partition, a
	// producer can be away for any time, and its first new records do not make the partition forget its earlier ids.
	maxIDGap = time.Second
)

const (
	// maxEntryIDs is how many ids one entry may have, so that applying it never takes long.
	maxEntryIDs = 2 * wire.MaxIDs
	// idOverhead is the memory that an id needs while its record is on its way.
	idOverhead = 80
)

// idWindow has the deduplication ids of the newest records that were published with one. It changes only when entries
// are applied, in the same way on every replica. So a new leader recognises duplicates at once.
type idWindow struct {
	slots idIndex    // where ring has the id
	ring  []storedID // the length is a power of two
	first uint64     // number of the oldest id; number n is in ring[n%len(ring)]
	next  uint64     // number of the next id
	clock int64      // sum of the times between entries since there are ids, in ms, each limited to maxIDGap
	// keep is the deduplication window of the last entry that had one, in ms; 0 if none had. No id is forgotten sooner,
	// unless there are MaxIDs. If keep is set, the times of the ids are part of the replicated state.
	keep int64
}

type storedID struct {
	id     wire.ID
	offset storage.Offset
	clock  int64 // idWindow.clock when it was stored
	time   int64 // of its entry, Unix ms. Without idWindow.keep, a snapshot does not have it, and it may be later
}

func (w *idWindow) len() int { return int(w.next - w.first) }

func (w *idWindow) at(n uint64) *storedID { return &w.ring[n&uint64(len(w.ring)-1)] }

// find returns the offset and the time of the newest record with this id.
func (w *idWindow) find(id wire.ID) (offset storage.Offset, stamp int64, ok bool) {
	slot, ok := w.slots.find(w.ring, id)
	if !ok {
		return 0, 0, false
	}
	return w.ring[slot].offset, w.ring[slot].time, true
}

// add adds an id. It forgets the oldest one if there are MaxIDs.
func (w *idWindow) add(s storedID) {
	if w.len() == MaxIDs {
		w.dropOldest()
	}
	if w.len() == len(w.ring) {
		w.grow()
	}
	*w.at(w.next) = s
	w.slots.put(w.ring, uint32(w.next&uint64(len(w.ring)-1)))
	w.next++
}

// grow doubles the ring. The ids get new slots.
func (w *idWindow) grow() {
	old := *w
	w.ring = make([]storedID, max(16, 2*len(old.ring)))
	w.slots = make(idIndex, 2*len(w.ring))
	w.first = 0
	w.next = 0
	for n := old.first; n < old.next; n++ {
		w.add(*old.at(n))
	}
}

func (w *idWindow) dropOldest() {
	w.slots.remove(w.ring, uint32(w.first&uint64(len(w.ring)-1)))
	w.first++
}

// estimateTimes gives each id the latest time that its clock allows. now is the time of the last entry.
func (w *idWindow) estimateTimes(now int64) {
	for n := w.first; n < w.next; n++ {
		w.at(n).time = now - (w.clock - w.at(n).clock)
	}
}

// advance moves the clock by ms, the time since the previous entry, and forgets the ids that are older than both
// idRetention and w.keep. age returns the age of an id in ms.
func (w *idWindow) advance(ms int64, age func(*storedID) int64) {
	if w.len() == 0 {
		return
	}
	w.clock += min(ms, maxIDGap.Milliseconds())
	for w.at(w.first).clock < w.clock-idRetention.Milliseconds() {
		if w.keep != 0 && age(w.at(w.first)) < w.keep {
			return
		}
		w.dropOldest()
		if w.len() == 0 {
			*w = idWindow{} // frees the ring and the index
			return
		}
	}
}

// append encodes the window: Clock | how many ids there are | and, from the oldest on, for each:
//
//	Clock, minus that of the id before | Offset, minus that of the id before | ID 16 bytes
//
// If it has Keep, that comes first, and after each ID comes the Time, minus that of the id before (zig-zag).
func (w *idWindow) append(b []byte) []byte {
	if w.keep > 0 {
		b = binary.AppendUvarint(b, uint64(w.keep))
	}
	b = binary.AppendUvarint(b, uint64(w.clock))
	b = binary.AppendUvarint(b, uint64(w.len()))
	var before storedID
	for n := w.first; n < w.next; n++ {
		s := w.at(n)
		b = binary.AppendUvarint(b, uint64(s.clock-before.clock))
		b = binary.AppendUvarint(b, uint64(s.offset-before.offset))
		b = append(b, s.id[:]...)
		if w.keep > 0 {
			b = binary.AppendVarint(b, s.time-before.time)
		}
		before = *s
	}
	return b
}

// decode decodes what append has written. timed says that it has Keep. now is the time of the last entry.
func (w *idWindow) decode(d *varints, timed bool, now int64) error {
	if timed {
		w.keep = int64(d.unsigned())
		if w.keep <= 0 {
			return rpc.Malformed("partition state", "ids are kept for %d ms", w.keep)
		}
	}
	w.clock = int64(d.unsigned())
	n := d.unsigned()
	const minIDBytes = 1 + 1 + wire.IDBytes // two varints and the id
	most := min(MaxIDs, uint64(len(d.b)/minIDBytes))
	if d.bad || n == 0 || n > most {
		return rpc.Malformed("partition state", "%d ids in %d bytes", n, len(d.b))
	}
	var s storedID
	for range n {
		clock := s.clock + int64(d.unsigned())
		offset := s.offset + storage.Offset(d.unsigned())
		inOrder := clock >= s.clock && clock <= w.clock && offset >= s.offset
		if d.bad || len(d.b) < wire.IDBytes || !inOrder {
			return rpc.Malformed("partition state", "an impossible id")
		}
		s = storedID{id: wire.ID(d.b), offset: offset, clock: clock, time: s.time}
		d.b = d.b[wire.IDBytes:]
		if timed {
			s.time += d.signed()
		}
		w.add(s)
	}
	if !timed {
		w.estimateTimes(now)
	}
	return nil
}

// applyIDsLocked adds the ids of an entry to the window.
func (p *Partition) applyIDsLocked(e storage.Entry, h entryfmt.Header) {
	if window := entryfmt.Window(e.Payload, h); window > 0 {
		// Without keep, snapshots omit the times, so replicas may have different ones. Derive them from the replicated
		// clock, so that all replicas agree from here on.
		if p.state.ids.keep == 0 {
			p.state.ids.estimateTimes(p.state.time)
		}
		p.state.ids.keep = window
	}
	for ids := entryfmt.IDs(e.Payload, h); len(ids) > 0; {
		var next entryfmt.ID
		next, ids = entryfmt.NextID(ids)
		p.warnOfFullWindowLocked()
		p.state.ids.add(storedID{
			id:     next.Id,
			offset: e.Base + storage.Offset(next.Record),
			clock:  p.state.ids.clock,
			time:   p.state.time,
		})
		delete(p.claimed, next.Id)
	}
	if len(p.claimed) == 0 {
		p.claimed = nil // a map never shrinks
	}
}

// warnOfFullWindowLocked logs, once an hour, that the next id displaces one that the stream's window should keep.
func (p *Partition) warnOfFullWindowLocked() {
	w := &p.state.ids
	now := p.state.time
	if w.len() < MaxIDs || now < p.nextIDWarning || p.group == nil {
		return
	}
	if age := now - w.at(w.first).time; w.keep > 0 && age < w.keep {
		p.nextIDWarning = now + time.Hour.Milliseconds()
		p.group.logger.Warn("the partition forgets ids before the deduplication window ends, "+
			"so a late retry is stored twice; use more partitions",
			zap.Int("ids", MaxIDs),
			zap.Duration("remembered", time.Duration(age)*time.Millisecond),
			zap.Duration("window", time.Duration(w.keep)*time.Millisecond))
	}
}
