package raft

import (
	"encoding/binary"
	"math"
	"time"

	"github.com/tidewire/tidewire/internal/sources"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// The state of a partition in a snapshot. Fixed fields are little-endian; the others are varints:
//
//	Version u8 = 3 to 6 | LogStart u64 | End u64 | Time i64 | Elapsed i64 | Expired u64 | producers u32
//	each producer, from the one that has been idle longest:
//	  Id | Epoch | Next | Elapsed at its last entry (zig-zag) | ranges
//	  each range, ascending:
//	    Sequence, minus the end of the previous range | Count | Offset (zig-zag, minus the end of the previous range)
//	    | Term (zig-zag, minus that of the previous range)
//	  checksums of its last batches, up to Next; each, ascending:
//	    Count | CRC u32
//	in versions 5 and 6: the ids of records (idWindow.append), at least one; in version 6 with their times
//	in version 4: the state of the attachment, at least one byte, up to the end; in later versions likewise, if there is one
//
// Version 4 is written only if the attachment has a state, version 5 only if there are ids, and version 6 only after an
// entry with a window. A partition with age marks has version 7: Version u8 | the marks (ageMarks.append) | a state of
// version 3 to 6. A partition with sources has version 8: Version u8 | the table of package sources | a state of
// version 3 to 7.
//
// Version 2 has no checksums. A batch that is sent again is then not compared with one that was published before.
const (
	stateVersion    = 3
	attachedVersion = 4
	idsVersion      = 5
	windowVersion   = 6
	agesVersion     = 7
	sourcesVersion  = 8
	stateFixedBytes = 1 + 8 + 8 + 8 + 8 + 8 + 4
	// These are the smallest encoded sizes, in bytes.
	minProducer = 5 // of a producer without ranges
	minRange    = 4
	minSum      = 5
)

// partitionState is the state machine of a partition. It depends only on the entries of the partition.
type partitionState struct {
	logStart storage.Offset // records below this offset are deleted
	end      storage.Offset // after the last record applied
	time     int64          // time of the last entry with records; later entries never have a lower time
	elapsed  int64          // sum of the times between entries, in ms, each limited to maxGap
	table    *producerTable
	ids      idWindow
	sources  sources.Table
	ages     ageMarks
	attached []byte // the state of the attachment; set only between encoding and decoding
}

// maxGap is the longest time between two entries that counts as elapsed. So no producer expires if a clock jumps by
// years. A partition that gets records less than once an hour remembers its producers longer.
const maxGap = int64(time.Hour / time.Millisecond)

// advance moves the partition's time to ms, the time of an entry with records, and expires ids by it.
func (s *partitionState) advance(ms int64) {
	moves := ms > s.time || !s.frozen()
	if s.time != 0 && moves {
		s.elapsed += min(max(ms-s.time, 0), maxGap)
		s.ids.advance(max(ms-s.time, 0), func(id *storedID) int64 { return max(s.time, ms) - id.time })
	}
	s.time = max(s.time, ms)
}

func (s *partitionState) encode() []byte {
	tableBytes := len(s.table.producers)*32 + s.table.ranges*8
	b := make([]byte, 0, stateFixedBytes+tableBytes+s.ids.len()*(2+wire.IDBytes)+len(s.attached))
	b = append(b, stateVersion)
	b = binary.LittleEndian.AppendUint64(b, uint64(s.logStart))
	b = binary.LittleEndian.AppendUint64(b, uint64(s.end))
	b = binary.LittleEndian.AppendUint64(b, uint64(s.time))
	b = binary.LittleEndian.AppendUint64(b, uint64(s.elapsed))
	b = binary.LittleEndian.AppendUint64(b, s.table.expired)
	b = binary.LittleEndian.AppendUint32(b, uint32(len(s.table.producers)))
	for p := s.table.oldest; p != nil; p = p.newer {
		b = binary.AppendUvarint(b, p.id)
		b = binary.AppendUvarint(b, uint64(p.epoch))
		b = binary.AppendUvarint(b, p.next)
		b = binary.AppendVarint(b, p.last)
		b = binary.AppendUvarint(b, uint64(len(p.kept())))
		var before seqRange
		for _, r := range p.kept() {
			b = binary.AppendUvarint(b, r.sequence-before.end())
			b = binary.AppendUvarint(b, r.count)
			b = binary.AppendVarint(b, int64(r.offset-before.offset-storage.Offset(before.count)))
			b = binary.AppendVarint(b, int64(r.term-before.term))
			before = r
		}
		b = binary.AppendUvarint(b, uint64(len(p.sums.kept())))
		for _, s := range p.sums.kept() {
			b = binary.AppendUvarint(b, uint64(s.count))
			b = binary.LittleEndian.AppendUint32(b, s.sum)
		}
	}
	if len(s.attached) > 0 {
		b[0] = attachedVersion
	}
	if s.ids.len() > 0 {
		b[0] = idsVersion
		if s.ids.keep > 0 {
			b[0] = windowVersion
		}
		b = s.ids.append(b)
	}
	if len(s.ages.marks) > 0 {
		b = append(s.ages.append([]byte{agesVersion}), b...)
	}
	if !s.sources.Empty() {
		b = append(s.sources.Append([]byte{sourcesVersion}), b...)
	}
	return append(b, s.attached...)
}

// decodeState decodes what encode returned. Only the field attached aliases b. If b is nil, it returns the state before
// the first entry.
func decodeState(b []byte, limits tableLimits) (*partitionState, error) {
	s := &partitionState{table: newProducerTable(limits)}
	if b == nil {
		return s, nil
	}
	if len(b) > 0 && b[0] == sourcesVersion {
		var err error
		s.sources, b, err = sources.Decode(b[1:])
		if err != nil {
			return nil, rpc.Malformed("partition state", "%v", err)
		}
		if s.sources.Empty() || len(b) == 0 || b[0] < stateVersion || b[0] > agesVersion {
			return nil, rpc.Malformed("partition state", "version %d without sources, or without a state", sourcesVersion)
		}
	}
	if len(b) > 0 && b[0] == agesVersion {
		d := varints{b: b[1:]}
		if err := s.ages.decode(&d); err != nil {
			return nil, err
		}
		b = d.b
		if len(b) == 0 || b[0] < stateVersion || b[0] > windowVersion {
			return nil, rpc.Malformed("partition state", "no state follows the age marks")
		}
	}
	if len(b) < stateFixedBytes {
		return nil, rpc.Malformed("partition state", "%d bytes", len(b))
	}
	if b[0] < stateVersion-1 || b[0] > windowVersion {
		return nil, &VersionError{What: "partition state", Version: b[0], Reads: sourcesVersion}
	}
	s.logStart = storage.Offset(binary.LittleEndian.Uint64(b[1:]))
	s.end = storage.Offset(binary.LittleEndian.Uint64(b[9:]))
	s.time = int64(binary.LittleEndian.Uint64(b[17:]))
	s.elapsed = int64(binary.LittleEndian.Uint64(b[25:]))
	s.table.expired = binary.LittleEndian.Uint64(b[33:])
	n := binary.LittleEndian.Uint32(b[41:])
	d := varints{b: b[stateFixedBytes:]}
	if uint64(n) > uint64(len(d.b)/minProducer) {
		return nil, rpc.Malformed("partition state", "%d producers in %d bytes", n, len(d.b))
	}
	for range n {
		p, err := decodeProducer(&d)
		if err == nil && b[0] >= stateVersion {
			err = p.decodeSums(&d)
		}
		if err != nil {
			return nil, err
		}
		if s.table.producers[p.id] != nil {
			return nil, rpc.Malformed("partition state", "producer %d twice", p.id)
		}
		s.table.producers[p.id] = p
		s.table.ranges += len(p.ranges)
		s.table.link(p)
	}
	if b[0] >= idsVersion {
		if err := s.ids.decode(&d, b[0] == windowVersion, s.time); err != nil {
			return nil, err
		}
	}
	if b[0] >= attachedVersion && len(d.b) > 0 {
		s.attached = d.b
		d.b = nil
	} else if b[0] == attachedVersion {
		return nil, rpc.Malformed("partition state", "the state of the attachment is missing")
	}
	if d.bad || len(d.b) != 0 {
		return nil, rpc.Malformed("partition state", "there are bytes after the last producer")
	}
	return s, nil
}

func decodeProducer(d *varints) (*producer, error) {
	p := &producer{id: d.unsigned()}
	epoch := d.unsigned()
	p.epoch = uint16(epoch)
	p.next = d.unsigned()
	p.last = d.signed()
	n := d.unsigned()
	named := p.id != 0 && epoch <= math.MaxUint16
	most := min(maxRanges, uint64(len(d.b)/minRange))
	if d.bad || !named || n > most {
		return nil, rpc.Malformed("partition state", "impossible producer %d", p.id)
	}
	p.ranges = make([]seqRange, 0, n)
	var before seqRange
	for range n {
		r := seqRange{
			sequence: before.end() + d.unsigned(),
			count:    d.unsigned(),
			offset:   before.offset + storage.Offset(before.count) + storage.Offset(d.signed()),
			term:     before.term + storage.Term(d.signed()),
		}
		overflows := r.sequence < before.end() || r.end() < r.sequence
		if d.bad || r.count == 0 || overflows {
			return nil, rpc.Malformed("partition state", "impossible range of producer %d", p.id)
		}
		p.ranges = append(p.ranges, r)
		before = r
	}
	if n == 0 || before.end() != p.next {
		return nil, rpc.Malformed("partition state", "producer %d ends at %d, its ranges at %d", p.id, p.next, before.end())
	}
	return p, nil
}

func (p *producer) decodeSums(d *varints) error {
	n := d.unsigned()
	if n > maxSums || n > uint64(len(d.b)/minSum) {
		return rpc.Malformed("partition state", "producer %d has %d checksums in %d bytes", p.id, n, len(d.b))
	}
	var sum uint64
	for range n {
		count := d.unsigned()
		countFits := count > 0 && count <= math.MaxUint32
		if d.bad || !countFits || len(d.b) < 4 {
			return rpc.Malformed("partition state", "impossible checksum of producer %d", p.id)
		}
		p.sums = append(p.sums, batchSum{count: uint32(count), sum: binary.LittleEndian.Uint32(d.b)})
		d.b = d.b[4:]
		sum += count
	}
	if sum > p.next {
		return rpc.Malformed("partition state", "producer %d ends at %d, after checksums of %d records", p.id, p.next, sum)
	}
	return nil
}

// varints reads varints from the front of b. It accepts only the shortest encoding of each, so that a state has exactly
// one encoding.
type varints struct {
	b   []byte
	bad bool
}

func (d *varints) unsigned() uint64 {
	v, n := binary.Uvarint(d.b)
	padded := n > 1 && d.b[n-1] == 0
	if n <= 0 || padded {
		d.bad = true
		d.b = nil
		return 0
	}
	d.b = d.b[n:]
	return v
}

func (d *varints) signed() int64 {
	u := d.unsigned()
	return int64(u>>1) ^ -int64(u&1)
}
