package storage

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"
)

// The files of a WAL, below the root of the FS:
//
//	wal/0, wal/1     take turns. Each turn is a lap, and lap n is in file n%2
//	checkpoint.seen  Envelope | ID u32 | Lap u64 | Blocks u32. ID is 0 while the WAL is being removed
//
// Every sector of a file has a checksum, even an unused one. So a sector that a crash has left out of a write is valid
// and of an earlier lap, and any other bad sector is corrupt:
//
//	0     4     12      14       16        512
//	+-----+-----+-------+--------+-- ... --+
//	| CRC | Lap | First | Blocks | Content |
//	+-----+-----+-------+--------+-- ... --+
//
//	CRC     u32  of the rest; starts from the sum of the WAL's ID, the file's number and the sector's position
//	Lap     u64  0 in a sector that was never used, or was erased
//	First   u16  the first 4 KiB block of the write that has this sector
//	Blocks  u16  the length of that write
//
// A write has whole blocks, so it never touches an earlier one. Block 0 has an empty write that begins the lap. The last
// block stays unused, so a file that ends after a write is truncated. The contents of a write's sectors are, joined:
//
//	Count u32 | Item... | Frames... | Padding | Item... | Count u32
//
//	Item: Partition u64 | Segment u64 | Seed u32 | Flushed u32 | Position u32 | Length u32
//
// checkpoint.seen reveals files that were restored from an old copy. It says that lap Lap had at least Blocks blocks,
// and that lap Lap+1 had begun in the other file. Files that hold less than that are out of date.
//
// An item says that the next Length bytes of Frames belong at Position in a segment, whose file was synced up to
// Flushed. The items are stored twice, so that a corrupt write still tells which logs it covers. The padding has zeros,
// and then receipts for earlier writes (wal_receipt.go).
const (
	walDir = "wal"
	// WALNote is the file that records how far the WAL had got. An operator deletes it to make ReplayWAL accept that
	// records are lost.
	WALNote  = "checkpoint.seen"
	magicWAL = "TWWALNTE"

	walBlock      = 4 << 10
	sectorHead    = 16
	sectorContent = sectorBytes - sectorHead
	blockSectors  = walBlock / sectorBytes
	walItemBytes  = 32
	walNoteBytes  = envelopeBytes + 4 + 8 + 4
	firstLap      = 2         // the first lap of wal/0; it cannot be 0, which marks an unused sector
	maxWALBytes   = 128 << 20 // of one file; blocks have 16-bit numbers
)

func walName(lap uint64) string { return fmt.Sprintf("%s/%d", walDir, lap%2) }

// PartitionDir is the directory that a log must have to use a WAL.
func PartitionDir(partition uint64) string { return fmt.Sprintf("partitions/%d", partition) }

// walRecord is one write to a segment.
type walRecord struct {
	partition, segment uint64
	seed               uint32 // the segment's checksum seed, not the WAL's
	flushed, position  int64  // the segment's file was synced up to flushed; frames belong at position
	frames             []byte
	last               mark // the state after the frames; a replay knows it only from a receipt

	corrupt bool // some of the bytes are from a bad sector
	torn    bool // some are missing from the last write
}

func (r *walRecord) end() int64 { return r.position + int64(len(r.frames)) }

// confirmed reports whether a replay has found a receipt for the record.
func (r *walRecord) confirmed() bool { return r.last != mark{} }

func (r *walRecord) appendItem(b []byte) []byte {
	le := binary.LittleEndian
	b = le.AppendUint64(le.AppendUint64(b, r.partition), r.segment)
	for _, v := range [...]uint32{r.seed, uint32(r.flushed), uint32(r.position), uint32(len(r.frames))} {
		b = le.AppendUint32(b, v)
	}
	return b
}

// decodeItem returns a record without its frames, and the length of the frames. It fails if that exceeds room.
func decodeItem(item []byte, room int) (r walRecord, length int, ok bool) {
	le := binary.LittleEndian
	r = walRecord{
		partition: le.Uint64(item),
		segment:   le.Uint64(item[8:]),
		seed:      le.Uint32(item[16:]),
		flushed:   int64(le.Uint32(item[20:])),
		position:  int64(le.Uint32(item[24:])),
	}
	n := le.Uint32(item[28:])
	placeFits := r.flushed >= headerBytes && r.position >= r.flushed && r.position-r.flushed <= maxWALBytes
	return r, int(n), n <= uint32(room) && placeFits
}

// sectorTag is the header of a sector.
type sectorTag struct {
	lap           uint64
	first, blocks int
	valid         bool
}

// content returns where the contents of the sector's write are in a walImage.
func (t sectorTag) content() (from, to int) {
	return t.first * blockSectors * sectorContent, (t.first + t.blocks) * blockSectors * sectorContent
}

// walSeed returns the checksum seed of the WAL file that holds a lap. Sectors of another WAL, or of the other file,
// fail their checksums with this seed.
func walSeed(id uint32, lap uint64) uint32 { return id + uint32(lap%2) }

// sealSectors fills in the headers of the sectors in b, which is one write at pos.
func sealSectors(b []byte, seed uint32, lap uint64, pos int64) {
	le := binary.LittleEndian
	for at := 0; at < len(b); at += sectorBytes {
		s := b[at : at+sectorBytes]
		le.PutUint64(s[4:], lap)
		le.PutUint16(s[12:], uint16(pos/walBlock))
		le.PutUint16(s[14:], uint16(len(b)/walBlock))
		le.PutUint32(s, crc32.Update(seed+uint32(pos)+uint32(at), castagnoli, s[4:]))
	}
}

// itemsSize returns the size of one copy of the items, with their 4-byte count.
func itemsSize(records []walRecord) int { return 4 + walItemBytes*len(records) }

// contentSize returns the size of the contents of a write, without the padding.
func contentSize(records []walRecord) int {
	content := 2 * itemsSize(records)
	for i := range records {
		content += len(records[i].frames)
	}
	return content
}

// encodedWriteSize returns the size on disk of a write with these records and at least that much padding. It rounds the
// contents up to whole blocks, and adds the sector headers.
func encodedWriteSize(records []walRecord, padding int) int64 {
	return roundUp(int64(contentSize(records)+padding), blockSectors*sectorContent) / sectorContent * sectorBytes
}

// putContent copies p to a position in the contents of the sectors b, and returns the position after it.
func putContent(b []byte, at int, p []byte) int {
	for len(p) > 0 {
		// Find the sector that holds the content position at, and skip its header.
		sector := b[at/sectorContent*sectorBytes:][sectorHead:sectorBytes]
		n := copy(sector[at%sectorContent:], p)
		at += n
		p = p[n:]
	}
	return at
}

// encodeWrite puts records into the sectors of b, whose length is encodedWriteSize.
func encodeWrite(b []byte, records []walRecord) {
	clear(b)
	item := make([]byte, 0, walItemBytes)
	end := len(b)/sectorBytes*sectorContent - 4 // the position of the second count, a u32
	count := binary.LittleEndian.AppendUint32(item, uint32(len(records)))
	putContent(b, end, count)
	front := putContent(b, 0, count)
	back := end - walItemBytes*len(records)
	frames := itemsSize(records)
	for i := range records {
		item = records[i].appendItem(item[:0])
		front = putContent(b, front, item)
		back = putContent(b, back, item)
		frames = putContent(b, frames, records[i].frames)
	}
}

// walImage is a file of a WAL in memory.
type walImage struct {
	lap     uint64 // the newest of any sector
	tags    []sectorTag
	content []byte // of all sectors, joined

	receipts map[writeID]receipt // see shareReceipts
}

// decodeSectors takes over b, the bytes of a file.
func decodeSectors(b []byte, seed uint32) *walImage {
	le := binary.LittleEndian
	im := &walImage{tags: make([]sectorTag, len(b)/sectorBytes), content: b[:0]}
	for i := range im.tags {
		s := b[i*sectorBytes:][:sectorBytes]
		t := sectorTag{
			lap:    le.Uint64(s[4:]),
			first:  int(le.Uint16(s[12:])),
			blocks: int(le.Uint16(s[14:])),
			valid:  true,
		}
		block := i / blockSectors
		withinWrite := t.first <= block && block < t.first+t.blocks
		if withinWrite && le.Uint32(s) == crc32.Update(seed+uint32(i*sectorBytes), castagnoli, s[4:]) {
			im.tags[i] = t
			im.lap = max(im.lap, t.lap)
		}
		im.content = append(im.content, s[sectorHead:]...)
	}
	return im
}

func (im *walImage) current(t sectorTag) bool { return t.valid && t.lap == im.lap }
func (im *walImage) earlier(t sectorTag) bool { return t.valid && t.lap < im.lap }

// blockHas reports whether match returns true for a sector of the block.
func (im *walImage) blockHas(block int, match func(sectorTag) bool) bool {
	from := min(block*blockSectors, len(im.tags))
	to := min((block+1)*blockSectors, len(im.tags))
	return slices.ContainsFunc(im.tags[from:to], match)
}

func (t sectorTag) isValid() bool { return t.valid }

// tagsOf returns the tags of the sectors that have the content [from, to).
func (im *walImage) tagsOf(from, to int) []sectorTag {
	return im.tags[from/sectorContent : (to+sectorContent-1)/sectorContent]
}

// intact reports whether all sectors with the content [from, to) are valid and of the current lap.
func (im *walImage) intact(from, to int) bool {
	return !slices.ContainsFunc(im.tagsOf(from, to), func(t sectorTag) bool { return !im.current(t) })
}

// writes returns the writes of the lap that have a good sector, in order.
func (im *walImage) writes() (writes []sectorTag) {
	next := 1
	for _, t := range im.tags {
		if im.current(t) && t.first >= next {
			writes = append(writes, t)
			next = t.first + t.blocks
		}
	}
	return writes
}

// recoverRecords returns the records of the lap, in order. complete is false if corruption may hide other records.
//
// It walks the file from block 1, one write at a time. There are two sources for each write: its own good sectors, and
// a receipt in a later write. complete stays true while one of them accounts for every block that is passed.
//
// recoverRecords changes the image: it zeroes the sectors of earlier laps, so that a torn record has no stale frames.
func (im *walImage) recoverRecords() (all []walRecord, complete bool) {
	for i, t := range im.tags {
		if im.earlier(t) {
			clear(im.content[i*sectorContent:][:sectorContent])
		}
	}
	writes := im.writes()
	complete = true
	for block := 1; ; {
		// A receipt proves that the write at this block was synced. It is ignored if the write extends past the file.
		receipt, confirmed := im.receipts[writeID{lap: im.lap, first: block}]
		confirmed = confirmed && (block+receipt.blocks)*blockSectors <= len(im.tags)
		var records []walRecord
		accountedFor := false // this step has found every record of the write that may have been acknowledged
		switch {
		case len(writes) > 0 && writes[0].first <= block:
			// A write with a good sector begins here. It is torn if it is the last write and still has a sector of an
			// earlier lap: a crash interrupted it before its sync.
			w := writes[0]
			from, to := w.content()
			torn := len(writes) == 1 && to <= len(im.content) &&
				slices.ContainsFunc(im.tagsOf(from, to), im.earlier)
			records, accountedFor = im.decodeWrite(w, torn)
			// A torn write was never acknowledged, so nothing is lost if its items cannot be read.
			accountedFor = accountedFor || torn
			writes = writes[1:]
			block = w.first + w.blocks
		case confirmed:
			// No sector of this write is good, but its receipt has the length and the items.
			block += receipt.blocks
		case len(writes) == 0 && im.blockHas(block, sectorTag.isValid):
			// No write follows, and this block has a valid sector of an earlier lap. The lap ends here.
			return all, complete
		case block*blockSectors >= len(im.tags):
			// The last block always stays unused, so the previous case ends a healthy file. This file is truncated or
			// corrupt at its end, and may have had more writes.
			return all, false
		default:
			// Nothing explains this block. It may have held an acknowledged write, so accountedFor stays false.
			block++
		}
		if confirmed {
			records, accountedFor = receipt.confirm(records)
		}
		all = append(all, records...)
		complete = complete && accountedFor
	}
}

// decodeWrite decodes a write. It fails if the file ends within it, or if both copies of the items are bad.
func (im *walImage) decodeWrite(w sectorTag, torn bool) (records []walRecord, ok bool) {
	from, to := w.content()
	if to > len(im.content) {
		return nil, false
	}
	le := binary.LittleEndian
	// The write has two counts of 4 bytes and two copies of the items, which limits the number of items.
	itemLimit := uint32((to - from - 8) / 2 / walItemBytes)
	var items []byte
	// Use the first copy of the items if its sectors are good, or else the copy at the end of the write.
	if n := le.Uint32(im.content[from:]); n <= itemLimit && im.intact(from, from+4+int(n)*walItemBytes) {
		items = im.content[from+4:][:n*walItemBytes]
	} else if n := le.Uint32(im.content[to-4:]); n <= itemLimit && im.intact(to-4-int(n)*walItemBytes, to) {
		items = im.content[to-4-int(n)*walItemBytes : to-4]
	} else {
		return nil, false
	}
	at := from + 4 + len(items)
	for item := range slices.Chunk(items, walItemBytes) {
		r, length, ok := decodeItem(item, to-at)
		if !ok {
			return nil, false
		}
		r.frames = im.content[at:][:length]
		r.corrupt = !im.intact(at, at+len(r.frames))
		r.torn = torn && r.corrupt
		records = append(records, r)
		at += len(r.frames)
	}
	return records, true
}

// walNote is the content of the file checkpoint.seen (WALNote), which the code calls "the note".
type walNote struct {
	ID     uint32
	Lap    uint64
	Blocks uint32
}

func (n walNote) encode() []byte {
	b, _ := binary.Append(make([]byte, envelopeBytes), binary.LittleEndian, n) // the size is fixed
	sealEnvelope(b, magicWAL)
	return b
}

func decodeWALNote(b []byte) (n walNote, ok bool) {
	if len(b) != walNoteBytes || openEnvelope(b, magicWAL, WALNote) != nil {
		return n, false
	}
	_, err := binary.Decode(b[envelopeBytes:], binary.LittleEndian, &n)
	return n, err == nil
}
