package storage

import (
	"encoding/binary"
	"slices"
)

// A receipt says that a write of the WAL was synced, and where its logs ended after it. Later writes carry it, so a
// replay knows the entries and offsets of a write of which nothing can be read:
//
//	Line... | Lap u64 | First u16 | Blocks u16 | Count u32
//
//	Line: Item | Index u64 | Term u64 | Offset u64 | CRC u32
//
// Lap, First and Blocks are those of the write's sectors. It has Count items. The rest of a line describes the last
// frame of the item; Offset is the one after its records.
//
// The padding of a write ends with the receipt of the write before. Older receipts precede that as far as there is
// room, so they are read backwards, up to a Count of 0 or one that does not fit. A stored WAL may lack receipts.
const (
	receiptLineBytes = walItemBytes + 3*8 + 4
	receiptFootBytes = 8 + 2 + 2 + 4
)

// recentReceipts has the encoded receipts of the last writes, oldest first.
type recentReceipts struct {
	bytes  []byte
	newest int // the length of the last one
}

// add adds the receipt of a write that is synced.
func (rr *recentReceipts) add(write sectorTag, records []walRecord) {
	le := binary.LittleEndian
	b := rr.bytes
	if len(b) > 2*walBlock {
		b = append(b[:0], b[len(b)-walBlock:]...) // no padding has room for more
	}
	for i := range records {
		last := &records[i].last
		b = records[i].appendItem(b)
		b = le.AppendUint64(b, uint64(last.index))
		b = le.AppendUint64(b, uint64(last.term))
		b = le.AppendUint64(b, uint64(last.offset))
		b = le.AppendUint32(b, last.crc)
	}
	b = le.AppendUint64(b, write.lap)
	b = le.AppendUint16(b, uint16(write.first))
	b = le.AppendUint16(b, uint16(write.blocks))
	rr.bytes = le.AppendUint32(b, uint32(len(records)))
	rr.newest = len(records)*receiptLineBytes + receiptFootBytes
}

// fill puts receipts into the padding of b, which encodeWrite has made of records.
func (rr *recentReceipts) fill(b []byte, records []walRecord) {
	size := len(b) / sectorBytes * sectorContent
	n := min(size-contentSize(records), len(rr.bytes))
	putContent(b, size-itemsSize(records)-n, rr.bytes[len(rr.bytes)-n:])
}

// writeID names a write by its lap and its first block.
type writeID struct {
	lap   uint64
	first int
}

type receipt struct {
	blocks int
	lines  []byte
}

// shareReceipts collects the intact receipts of all images, and gives them to each image. It does so because the
// receipt for the last write of a lap is in the other file.
func shareReceipts(images ...*walImage) {
	le := binary.LittleEndian
	all := make(map[writeID]receipt)
	for _, im := range images {
		im.receipts = all
		for _, w := range im.writes() {
			const torn = false
			records, ok := im.decodeWrite(w, torn)
			if !ok {
				continue
			}
			// The padding lies between the frames and the second copy of the items. Read its receipts from the end.
			from, to := w.content()
			from += contentSize(records) - itemsSize(records)
			to -= itemsSize(records)
			for to-from >= receiptFootBytes {
				foot := im.content[to-receiptFootBytes : to]
				blocks := int(le.Uint16(foot[10:]))
				count := int64(le.Uint32(foot[12:]))
				size := count*receiptLineBytes + receiptFootBytes
				empty := blocks == 0 || count == 0
				if empty || size > int64(to-from) || !im.intact(to-int(size), to) {
					break
				}
				to -= int(size)
				id := writeID{lap: le.Uint64(foot), first: int(le.Uint16(foot[8:]))}
				all[id] = receipt{blocks: blocks, lines: im.content[to:][:size-receiptFootBytes]}
			}
		}
	}
}

// confirm returns the records of the write that the receipt describes. Their frames come from found, the records that
// decodeWrite could read. A record that is not in found gets frames of zeros, and is marked as corrupt.
func (rc receipt) confirm(found []walRecord) (records []walRecord, ok bool) {
	le := binary.LittleEndian
	room := rc.blocks * blockSectors * sectorContent
	for line := range slices.Chunk(rc.lines, receiptLineBytes) {
		r, length, ok := decodeItem(line, room)
		if !ok {
			return found, false
		}
		if i := len(records); i < len(found) {
			r.frames = found[i].frames
			r.corrupt = found[i].corrupt
		} else {
			r.frames = make([]byte, length)
			r.corrupt = true
		}
		line = line[walItemBytes:]
		r.last = mark{
			position: r.end(),
			index:    Index(le.Uint64(line)),
			term:     Term(le.Uint64(line[8:])),
			offset:   Offset(le.Uint64(line[16:])),
			crc:      le.Uint32(line[24:]),
		}
		records = append(records, r)
		room -= length
	}
	return records, true
}
