// Package storage keeps the log of one partition: a sequence of Raft entries, some of which hold records, in segment
// files on a local disk. It knows nothing of streams, Raft or the network.
//
// # Files
//
// A log is a directory. The log numbers its files and never uses a number twice:
//
//	manifest                    lists the files of the log; a change is committed by replacing the whole manifest
//	00000000000000000001.seg    a segment: entries in order; the last listed segment may be the active one
//	00000000000000000001.idx    the sparse index of a sealed segment; the log rebuilds it if it is missing or bad
//	00000000000000000001.hint   what the caller noted about a settled segment; missing or bad ones do no harm
//	log.hint                    the same about the whole log
//	00000000000000000002.snap   a snapshot, listed in the manifest; only the caller knows the format of its data
//	*.tmp                       a file that is not committed yet; Open removes it
//
// A file that the manifest does not list is not part of the log. Integers are little-endian, checksums are CRC-32C.
// Every file begins with the same envelope. Later versions will keep it:
//
//	0        8         12    16
//	+--------+---------+-----+--- ... ---+
//	| Magic  | Version | CRC | Contents  |
//	+--------+---------+-----+--- ... ---+
//
//	Magic    8 bytes  "TWSEGMNT", "TWINDEX\0", "TWMANFST", "TWSNAPSH", "TWHINTS\0"
//	Version  u32      1, or 2 (see "Settled records"); a higher version with a correct CRC is a *VersionError, not damage
//	CRC      u32      of Magic, Version and Contents; covers the whole file of a manifest, snapshot or hints, but only
//	                  the header of a segment (64 bytes) or index (48 bytes)
//
// # Segment
//
//	0          16        32          40   48     56         64
//	+----------+---------+-----------+----+------+----------+-------+-------+-- ... --+-------+
//	| Envelope | Cluster | Partition | ID | Salt | Reserved | Frame | Frame |         | Zeros |
//	+----------+---------+-----------+----+------+----------+-------+-------+-- ... --+-------+
//
//	Cluster    16 bytes
//	Partition  u64
//	ID         u64      the file's number
//	Salt       u64      random, so that a client cannot craft payload bytes that pass for a frame
//	Reserved   u64      zero
//
// The CRC-32C of [Cluster, Reserved) is the segment's seed. The CRC of every frame starts from the seed, so a frame of
// another segment (left in a recycled file, or misdirected by the disk) is not valid here. The manifest repeats all
// fields of the header, so a damaged header loses no data.
//
// In a new file everything after the last frame is zero. A recycled file (the manifest says which files are recycled)
// still holds bytes of its previous owner. There, the rest of the last frame's 4 KiB block and the next block, as far
// as the segment's capacity reaches, are zero: the write that added the frame cleared them. So the start of a torn
// write is visible in every file. There is one exception: if the disk lost only the first block of the last write,
// recovery of a recycled file may not notice. If that write had been synced, the disk lied about the sync.
//
// # Frame
//
// An entry is one frame. Frames begin on 8-byte boundaries, where recovery looks for the next good frame.
//
//	0     4        8          12        16      24     32     40     48       56       60     61    62    63   64
//	+-----+--------+----------+---------+-------+------+------+------+--------+--------+------+-----+-----+----+--- ... ---+-----+
//	| CRC | Length | Previous | Records | Index | Term | Base | Time | Commit | Synced | Type | 0   | Tag      | Payload   | Pad |
//	+-----+--------+----------+---------+-------+------+------+------+--------+--------+------+-----+-----+----+--- ... ---+-----+
//
//	CRC       u32  of everything after it, padding included; starts from the segment's seed
//	Length    u32  bytes of Payload, at most MaxPayloadBytes
//	Previous  u32  CRC of the previous frame, or the seed in the first frame; so a frame that was cut off never fits again
//	Records   u32  records in Payload
//	Index     u64  Raft index, from 1, so zeroed bytes never decode; Index(i) = Index(i-1) + 1
//	Term      u64  Raft term
//	Base      u64  offset of the first record; Base(i) = Base(i-1) + Records(i-1)
//	Time      i64  Unix milliseconds, 0 for none
//	Commit    u64  highest index known to be committed when the frame was written
//	Synced    u32  position up to which this file had been synced before the write that holds this frame
//	Type      u8   chosen by the caller; storage does not interpret it
//	Tag       u16  low half of the seed; the search for good frames checks it first, which saves computing most CRCs
//	Pad       zeros up to the next multiple of 8
//
// Synced tells a torn tail from damage. A frame is acknowledged only after a sync, and the next write records where
// that sync ended. Recovery takes the highest position that a Synced field, or the manifest, proves to be synced:
//
//   - A bad frame before that position was once whole, so it is damage. Recovery quarantines its range and reports it.
//     Reads never return it.
//   - A bad frame at or after that position is what a crash during a write leaves. It was never acknowledged, unless it
//     belongs to the very last write. Recovery cuts the log there, makes the cut durable by writing zeros, and reports
//     it. Config.KeepCorrupt and Config.KeepTorn make exceptions.
//
// # Index file
//
//	0          16   24      32    40            48     80     112
//	+----------+----+-------+-----+-------------+------+------+-- ... --+
//	| Envelope | ID | Count | End | Bookkeeping | Item | Item |         |
//	+----------+----+-------+-----+-------------+------+------+-- ... --+
//
//	ID           u64  of the segment
//	Count        u64  items
//	End          u64  a position in the segment; 0 in version 1
//	Bookkeeping  u64  bytes before End in frames without records; 0 in version 1.
//
//	0       8        16         24         28    32
//	+-------+--------+----------+----------+-----+
//	| Index | Offset | Earlier  | Position | CRC |
//	+-------+--------+----------+----------+-----+
//
//	Index, Offset  u64  of the frame at Position: the first to begin in its 4 KiB block
//	Earlier        i64  the greatest Time of an earlier entry with records in the segment; MinInt64 if there is none
//	Position       u32  where the frame begins
//	CRC            u32  of the item; starts from the segment's seed
//
// # Settled records
//
// A log that keeps only the newest records of each key settles its older entries (Log.Settle): a snapshot stands for
// them, so they can no longer be read by index, but their records can still be read by offset. The manifest then has
// version 2.
//
// Log.Rewrite replaces settled segments by a compacted segment. Its header has version 2, and its frames are as above,
// with these differences: Index and Base may skip values, and an index may repeat, because a frame holds what is left
// of an entry, or a part of that. Index and Base are those of the original entry. The last frame has no records. Its
// Index and Base are the end of the segment.
//
// # Write-ahead log
//
// The logs of a node may share a WAL. The last frames of an active segment are then durable only there, and "synced"
// above includes them: a replay puts them into the segment before Open looks at it. wal_format.go describes the files.
//
// # Manifest and snapshot
//
// See encodeManifest and encodeSnapshot.
package storage

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
)

const (
	formatVersion = 1
	// settledVersion is the version of a compacted segment, and of the manifest of a log with settled records.
	settledVersion = 2

	envelopeBytes = 16
	headerBytes   = 64 // segment header
	frameBytes    = 64 // frame header
	frameAlign    = 8

	// MaxPayloadBytes is the largest payload of an entry.
	MaxPayloadBytes = 1 << 30

	// maxSegmentBytes bounds a segment, because positions are u32.
	maxSegmentBytes = 1<<32 - 1<<12
)

const (
	magicSegment  = "TWSEGMNT"
	magicIndex    = "TWINDEX\x00"
	magicManifest = "TWMANFST"
	magicSnapshot = "TWSNAPSH"
	magicHints    = "TWHINTS\x00"
)

// These lines check the pictures above at compile time: the end of the last field is the size of the header.
var (
	_ = [1]struct{}{}[headerBytes-(envelopeBytes+16+8+8+8+8)]
	_ = [1]struct{}{}[frameBytes-(4+4+4+4+8+8+8+8+8+4+1+1+2)]
	_ = [1]struct{}{}[frameBytes%frameAlign]
	_ = [1]struct{}{}[headerBytes%frameAlign]
	_ [maxSegmentBytes - headerBytes - frameBytes - frameAlign - MaxPayloadBytes]struct{} // the largest entry fits
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// sealEnvelope fills in the first envelopeBytes of b. The CRC covers all of b.
func sealEnvelope(b []byte, magic string) { sealVersion(b, magic, formatVersion) }

func sealVersion(b []byte, magic string, version uint32) {
	copy(b, magic)
	binary.LittleEndian.PutUint32(b[8:], version)
	binary.LittleEndian.PutUint32(b[12:], envelopeCRC(b))
}

func envelopeCRC(b []byte) uint32 {
	return crc32.Update(crc32.Checksum(b[:12], castagnoli), castagnoli, b[envelopeBytes:])
}

// openEnvelope checks the first envelopeBytes of b. It returns a *VersionError, or an error that describes the damage.
// It checks the CRC before the version, so that a flipped bit in Version does not look like a file of a newer program.
func openEnvelope(b []byte, magic, path string) error {
	if len(b) < envelopeBytes {
		return fmt.Errorf("%d bytes are too few", len(b))
	}
	if string(b[:8]) != magic {
		return fmt.Errorf("magic is %q, not %q", b[:8], magic)
	}
	if got, want := envelopeCRC(b), binary.LittleEndian.Uint32(b[12:]); got != want {
		return fmt.Errorf("checksum is %08x, not %08x", got, want)
	}
	if v := binary.LittleEndian.Uint32(b[8:]); v > newestVersion(magic) {
		return &VersionError{Path: path, Version: v, Reads: newestVersion(magic)}
	} else if v == 0 {
		return fmt.Errorf("version is 0")
	}
	return nil
}

// newestVersion returns the highest version of a kind of file that this program reads.
func newestVersion(magic string) uint32 {
	switch magic {
	case magicSegment, magicManifest:
		return settledVersion
	case magicIndex:
		return tallyVersion
	}
	return formatVersion
}

// identity binds bytes to one segment of one log.
type identity struct {
	cluster   [16]byte
	partition uint64
	id        uint64
	salt      uint64
}

// encodeHeader writes the segment header into the first headerBytes of b.
func (id identity) encodeHeader(b []byte) {
	clear(b[:headerBytes])
	id.put(b[envelopeBytes:])
	sealEnvelope(b[:headerBytes], magicSegment)
}

// put writes [Cluster, Reserved), 40 bytes.
func (id identity) put(b []byte) {
	copy(b, id.cluster[:])
	binary.LittleEndian.PutUint64(b[16:], id.partition)
	binary.LittleEndian.PutUint64(b[24:], id.id)
	binary.LittleEndian.PutUint64(b[32:], id.salt)
}

// seed returns the value from which the CRC of every frame of the segment starts.
func (id identity) seed() uint32 {
	var b [40]byte
	id.put(b[:])
	return crc32.Checksum(b[:], castagnoli)
}

// decodeHeader reads a segment header.
func decodeHeader(b []byte, path string) (identity, error) {
	if len(b) < headerBytes {
		return identity{}, fmt.Errorf("%d bytes are too few", len(b))
	}
	b = b[:headerBytes]
	if err := openEnvelope(b, magicSegment, path); err != nil {
		return identity{}, err
	}
	if binary.LittleEndian.Uint64(b[56:]) != 0 {
		return identity{}, fmt.Errorf("reserved bytes are not zero")
	}
	id := identity{
		partition: binary.LittleEndian.Uint64(b[32:]),
		id:        binary.LittleEndian.Uint64(b[40:]),
		salt:      binary.LittleEndian.Uint64(b[48:]),
	}
	copy(id.cluster[:], b[16:])
	return id, nil
}

// frame is a decoded frame header.
type frame struct {
	crc      uint32
	length   uint32
	previous uint32
	records  uint32
	index    Index
	term     Term
	base     Offset
	time     int64
	commit   Index
	synced   uint32
	kind     uint8
	tag      uint16
}

// size returns the size of the whole frame, padding included.
func (f *frame) size() int64 { return frameSize(int(f.length)) }

// end returns the offset after the frame's last record.
func (f *frame) end() Offset { return f.base + Offset(f.records) }

// entry returns the frame as an Entry with this payload.
func (f *frame) entry(payload []byte) Entry {
	return Entry{
		Index:   f.index,
		Term:    f.term,
		Type:    f.kind,
		Records: f.records,
		Base:    f.base,
		Time:    f.time,
		Payload: payload,
	}
}

// frameSize returns the size of a frame with n bytes of payload.
func frameSize(n int) int64 { return frameBytes + int64(n) + int64(padding(n)) }

// padding returns how many zeros follow n bytes of payload.
func padding(n int) int { return -n & (frameAlign - 1) }

var zeroPad [frameAlign]byte

// encode writes the frame header into the first frameBytes of b. It also sets f.crc, which covers the payload too.
func (f *frame) encode(b []byte, seed uint32, payload []byte) {
	le := binary.LittleEndian
	le.PutUint32(b[4:], f.length)
	le.PutUint32(b[8:], f.previous)
	le.PutUint32(b[12:], f.records)
	le.PutUint64(b[16:], uint64(f.index))
	le.PutUint64(b[24:], uint64(f.term))
	le.PutUint64(b[32:], uint64(f.base))
	le.PutUint64(b[40:], uint64(f.time))
	le.PutUint64(b[48:], uint64(f.commit))
	le.PutUint32(b[56:], f.synced)
	b[60] = f.kind
	b[61] = 0
	le.PutUint16(b[62:], uint16(seed))
	crc := crc32.Update(seed, castagnoli, b[4:frameBytes])
	crc = crc32.Update(crc, castagnoli, payload)
	f.crc = crc32.Update(crc, castagnoli, zeroPad[:padding(len(payload))])
	le.PutUint32(b[0:], f.crc)
}

// decodeFrame reads a frame header without checking its checksum. If the bytes cannot be a frame header, reason says
// why; else it is "".
func decodeFrame(b []byte, seed uint32) (f frame, reason string) {
	if len(b) < frameBytes {
		return frame{}, "the frame header is cut short"
	}
	le := binary.LittleEndian
	f = frame{
		crc:      le.Uint32(b[0:]),
		length:   le.Uint32(b[4:]),
		previous: le.Uint32(b[8:]),
		records:  le.Uint32(b[12:]),
		index:    Index(le.Uint64(b[16:])),
		term:     Term(le.Uint64(b[24:])),
		base:     Offset(le.Uint64(b[32:])),
		time:     int64(le.Uint64(b[40:])),
		commit:   Index(le.Uint64(b[48:])),
		synced:   le.Uint32(b[56:]),
		kind:     b[60],
		tag:      le.Uint16(b[62:]),
	}
	switch {
	case f.index == 0:
		return f, "there is no frame"
	case f.tag != uint16(seed), b[61] != 0:
		return f, "the frame belongs to another segment"
	case f.length > MaxPayloadBytes:
		return f, "the frame's length is impossible"
	case f.synced < headerBytes, f.synced%frameAlign != 0:
		return f, "the frame's synced mark is impossible"
	}
	return f, ""
}

// verify reports whether b, a whole frame, matches the checksum in its header.
func (f *frame) verify(b []byte, seed uint32) bool {
	return crc32.Update(seed, castagnoli, b[4:f.size()]) == f.crc
}
