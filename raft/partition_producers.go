package raft

import (
	"sort"
	"time"

	"github.com/tidewire/tidewire/storage"
)

// Limits of a partition's producer table. They are part of the state machine:
// if replicas had different limits, they would forget different producers.
const (
	// maxRanges is how many ranges of sequences a partition remembers for each producer.
	maxRanges = 256
	// maxProducers is how many producers a partition remembers.
	maxProducers = 100_000
	// maxTotalRanges limits the memory that malicious producers can use in a partition, to about 40 MiB. At least 4096
	// producers can have all their ranges; ordinary producers need one or two.
	maxTotalRanges = 1 << 20
	// producerRetention is how long a partition remembers an idle producer, in elapsed time (partition_state.go).
	producerRetention = 7 * 24 * time.Hour
)

// tableLimits holds the constants above, or smaller values in tests.
type tableLimits struct {
	producers int
	ranges    int // of all producers together
	withSums  int // producers whose checksums are remembered
	retention time.Duration
}

var defaultLimits = tableLimits{
	producers: maxProducers,
	ranges:    maxTotalRanges,
	withSums:  maxSummed,
	retention: producerRetention,
}

// seqRange is a range of records of one producer with consecutive sequences and offsets, all of the same term.
type seqRange struct {
	sequence uint64
	count    uint64
	offset   storage.Offset
	term     storage.Term
}

func (r seqRange) end() uint64 { return r.sequence + r.count }

// contains reports whether the range contains all of [sequence, sequence+count).
func (r seqRange) contains(sequence uint64, count uint64) bool {
	return sequence >= r.sequence && sequence+count <= r.end()
}

// producer is what a partition remembers about one producer.
type producer struct {
	id    uint64
	epoch uint16
	next  uint64 // the sequence that is expected next
	last  int64  // partitionState.elapsed at its last entry, in ms

	// ranges[dropped:] are the producer's last ranges, ascending. Earlier ones are dropped, and append removes them
	// from the slice later.
	ranges  []seqRange
	dropped int

	sums    batchSums // checksums of the last batches, up to next
	hasSums bool      // whether it is one of the producers whose checksums are remembered

	older, newer *producer // neighbours in the order of their last entries
}

func (p *producer) kept() []seqRange { return p.ranges[p.dropped:] }

// find returns the range that contains all of [sequence, sequence+count).
func (p *producer) find(sequence, count uint64) (seqRange, bool) {
	kept := p.kept()
	i := sort.Search(len(kept), func(i int) bool { return kept[i].end() > sequence })
	if i < len(kept) && kept[i].contains(sequence, count) {
		return kept[i], true
	}
	return seqRange{}, false
}

// producerTable makes publishing idempotent. For each producer it has the sequences of the last batches and their
// offsets. It changes only when entries are applied, in the same way on every replica.
type producerTable struct {
	limits         tableLimits
	producers      map[uint64]*producer
	oldest         *producer
	newest         *producer
	oldestWithSums *producer // this producer and all newer ones have checksums, and no older one has
	countWithSums  int       // number of producers with checksums
	ranges         int       // number of ranges of all producers
	// expired is the highest id that was ever forgotten. An unknown producer with an id up to this one may have been
	// forgotten.
	expired uint64
}

func newProducerTable(limits tableLimits) *producerTable {
	return &producerTable{limits: limits, producers: make(map[uint64]*producer)}
}

// record adds a committed range of a producer. sums are the checksums of its batches, or none if they are unknown.
func (t *producerTable) record(id uint64, epoch uint16, r seqRange, ms int64, sums ...batchSum) {
	p := t.producers[id]
	switch {
	case p == nil:
		p = &producer{id: id, epoch: epoch}
		t.producers[id] = p
	case epoch < p.epoch, epoch == p.epoch && r.sequence < p.next:
		return // no leader proposes this; ignoring it keeps the ranges in order
	case epoch > p.epoch:
		// A new epoch starts its sequences again, so the old ranges cannot identify duplicates.
		t.ranges -= len(p.kept())
		p.epoch = epoch
		p.ranges = nil
		p.dropped = 0
		p.sums = nil
		t.unlink(p)
	default:
		t.unlink(p)
	}
	t.append(p, r)
	if r.sequence != p.next || len(sums) == 0 {
		p.sums = nil // the remembered checksums would not reach up to next
	}
	p.sums.add(sums...)
	p.next = r.end()
	p.last = ms
	t.link(p)
}

// append adds r to p's ranges. If r continues the last range, they are merged.
func (t *producerTable) append(p *producer, r seqRange) {
	if n := len(p.ranges); n > p.dropped {
		last := &p.ranges[n-1]
		if last.term == r.term && last.end() == r.sequence && last.offset+storage.Offset(last.count) == r.offset {
			last.count += r.count
			return
		}
	}
	p.ranges = append(p.ranges, r)
	t.ranges++
	if len(p.kept()) <= maxRanges {
		return
	}
	p.dropped++
	t.ranges--
	// Move the kept ranges to the front only once in maxRanges appends, so that an append takes constant time on
	// average.
	if p.dropped == maxRanges {
		p.ranges = p.ranges[:copy(p.ranges, p.kept())]
		p.dropped = 0
	}
}

// expire forgets producers that have been idle too long. ms is the elapsed time. If the table exceeds its limits, it
// also forgets the producers that have been idle longest. It runs after the producers of an entry were recorded.
func (t *producerTable) expire(ms int64) {
	cutoff := ms - t.limits.retention.Milliseconds()
	for p := t.oldest; p != nil; p = t.oldest {
		tooManyProducers := len(t.producers) > t.limits.producers
		tooManyRanges := t.ranges > t.limits.ranges && p != t.newest
		if p.last >= cutoff && !tooManyProducers && !tooManyRanges {
			return
		}
		t.unlink(p)
		delete(t.producers, p.id)
		t.ranges -= len(p.kept())
		t.expired = max(t.expired, p.id)
	}
}

// link makes p the newest producer in the list. If too many producers then have checksums, the one that has been idle
// longest loses them.
func (t *producerTable) link(p *producer) {
	p.older = t.newest
	p.newer = nil
	if t.newest != nil {
		t.newest.newer = p
	} else {
		t.oldest = p
	}
	t.newest = p
	p.hasSums = true
	t.countWithSums++
	if t.oldestWithSums == nil {
		t.oldestWithSums = p
	}
	if t.countWithSums > t.limits.withSums {
		idlest := t.oldestWithSums
		idlest.sums = nil
		idlest.hasSums = false
		t.oldestWithSums = idlest.newer
		t.countWithSums--
	}
}

// unlink removes p from the list of producers.
func (t *producerTable) unlink(p *producer) {
	if p.hasSums {
		p.hasSums = false
		t.countWithSums--
	}
	if t.oldestWithSums == p {
		t.oldestWithSums = p.newer
	}
	if p.older != nil {
		p.older.newer = p.newer
	} else {
		t.oldest = p.newer
	}
	if p.newer != nil {
		p.newer.older = p.older
	} else {
		t.newest = p.older
	}
	p.older = nil
	p.newer = nil
}
