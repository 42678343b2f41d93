package storage

import (
	"fmt"
	"hash/crc32"
	"reflect"
	"testing"
	"time"
)

var sampleRecords = []walRecord{
	{partition: 7, segment: 2, seed: 0xaabbccdd, flushed: 64, position: 128, frames: []byte("frames")},
	{partition: 9, segment: 1, seed: 1, flushed: 64, position: 64, frames: make([]byte, 4000)},
}

// walFileWith returns a file whose only write has the sectors that fill makes.
func walFileWith(size int64, fill func([]byte)) []byte {
	b := make([]byte, size+2*walBlock)
	fill(b[walBlock:][:size])
	sealSectors(b[:walBlock], 5, firstLap, 0)
	sealSectors(b[walBlock:][:size], 5, firstLap, walBlock)
	sealSectors(b[walBlock+size:], 5, 0, walBlock+size)
	return b
}

// A later build must replay the WAL that a crash of this one leaves.
func TestWALFormat(t *testing.T) {
	b := walFileWith(encodedWriteSize(sampleRecords, 0), func(b []byte) { encodeWrite(b, sampleRecords) })
	const start = "0200000000000000" + "0100" + "0200" + "02000000" +
		"0700000000000000" + "0200000000000000" + "ddccbbaa" + "40000000" + "80000000" + "06000000"
	if got := fmt.Sprintf("%x", b[walBlock+4:][:len(start)/2]); got != start {
		t.Errorf("the write begins with %s", got)
	}
	if got := crc32.ChecksumIEEE(append(walNote{5, 3, 1}.encode(), b...)); got != 0x32133036 {
		t.Errorf("the files have the checksum %#x", got)
	}
	if got, complete := decodeSectors(b, 5).recoverRecords(); !complete || !reflect.DeepEqual(got, sampleRecords) {
		t.Errorf("decoded %+v, complete: %v", got, complete)
	}
}

func TestWALNextSize(t *testing.T) {
	for name, tc := range map[string]struct {
		logs             int
		filledIn         time.Duration
		refusedMiB, want int64
	}{
		"not full":               {1000, 0, 0, 2},
		"one log":                {1, time.Millisecond, 0, 2},
		"slowly":                 {100, 2 * time.Second, 0, 2},
		"quickly":                {100, time.Second / 4, 0, 8},
		"at once":                {100, 1, 0, 16},
		"a burst that is larger": {0, time.Hour, 3, 6},
	} {
		f := walFile{size: 2 << 20, segments: make([]*segment, tc.logs), filledIn: tc.filledIn, refused: tc.refusedMiB << 20}
		if got := f.nextSize(); got != tc.want<<20 {
			t.Errorf("%s: %d bytes, want %d MiB", name, got, tc.want)
		}
	}
}

func FuzzWAL(f *testing.F) {
	sample := make([]byte, encodedWriteSize(sampleRecords, 0))
	encodeWrite(sample, sampleRecords)
	f.Add(sample, uint16(0), uint16(0))
	f.Add(sample, uint16(walBlock), uint16(600))
	f.Fuzz(func(t *testing.T, sectors []byte, flip, cut uint16) {
		decodeWALNote(sectors)
		b := walFileWith(roundUp(int64(len(sectors)+1), walBlock), func(b []byte) { copy(b, sectors) })
		b[int(flip)%len(b)] ^= 1
		records, _ := decodeSectors(b[:len(b)-int(cut)%len(b)], 5).recoverRecords()
		for i := range records {
			records[i].corrupt = false
		}
		b = walFileWith(encodedWriteSize(records, 0), func(b []byte) { encodeWrite(b, records) })
		if again, complete := decodeSectors(b, 5).recoverRecords(); !complete || !reflect.DeepEqual(again, records) {
			t.Errorf("%+v becomes %+v", records, again)
		}
	})
}

// sampleReceipts has the receipt of a write in block 3 of the first lap.
func sampleReceipts() (h recentReceipts) {
	r := sampleRecords[0]
	r.last = mark{index: 0x11, term: 0x12, offset: 0x13, crc: 0x14}
	h.add(sectorTag{lap: firstLap, first: 3, blocks: 1}, []walRecord{r})
	return h
}

func walFileWithReceipts(h recentReceipts) *walImage {
	return decodeSectors(walFileWith(encodedWriteSize(sampleRecords, h.newest), func(b []byte) {
		encodeWrite(b, sampleRecords)
		h.fill(b, sampleRecords)
	}), 5)
}

func TestWALReceiptFormat(t *testing.T) {
	const want = "00" + "0700000000000000" + "0200000000000000" + "ddccbbaa" + "40000000" + "80000000" + "06000000" +
		"1100000000000000" + "1200000000000000" + "1300000000000000" + "14000000" + "0200000000000000" + "0300" + "0100" + "01000000"
	im := walFileWithReceipts(sampleReceipts())
	_, end := im.writes()[0].content()
	if got := fmt.Sprintf("%x", im.content[end-itemsSize(sampleRecords)-len(want)/2:][:len(want)/2]); got != want {
		t.Errorf("the padding ends with %s", got)
	}
	if got, complete := im.recoverRecords(); !complete || !reflect.DeepEqual(got, sampleRecords) {
		t.Errorf("a reader that ignores receipts decodes %+v, complete: %v", got, complete)
	}
}

func FuzzWALReceipts(f *testing.F) {
	f.Add(sampleReceipts().bytes)
	f.Fuzz(func(t *testing.T, padding []byte) {
		im := walFileWithReceipts(recentReceipts{padding, len(padding)})
		shareReceipts(im)
		records, _ := im.recoverRecords()
		for _, r := range records {
			if len(r.frames) > len(im.content) || r.confirmed() && r.last.position != r.end() {
				t.Errorf("%d bytes at %d end with %+v", len(r.frames), r.position, r.last)
			}
		}
	})
}
