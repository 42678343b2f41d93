package raft

import (
	"encoding/binary"
	"iter"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// Sizes of the parts of an entry (see the package comment), in bytes.
const (
	// MaxEntryBytes is the largest total size of the batches in one entry, and so the size of the largest batch.
	MaxEntryBytes = 1 << 20

	entryHeaderBytes = 46
	descriptorBytes  = 22
	entryIDBytes     = 20
	logStartBytes    = entryHeaderBytes + 8
	ageMarkBytes     = entryHeaderBytes + 16
	maxEntryVersion  = 5
)

var (
	_ = [1]struct{}{}[entryHeaderBytes-(1+1+8+8+8+4+4+8+4)] // compile-time check: the header in doc.go has 46 bytes
	_ = [1]struct{}{}[descriptorBytes-(8+2+8+4)]
	_ = [1]struct{}{}[entryIDBytes-(4+wire.IDBytes)]
)

// entryKind is the kind of a partition's entry.
type entryKind uint8

const (
	kindData     entryKind = 1
	kindLogStart entryKind = 2
	kindControl  entryKind = 3
	kindIDs      entryKind = 5 // data, and some records have ids; 4 is kindKept
	kindRestored entryKind = 6 // records with the offsets of another log (partition_restored.go)
	kindWindow   entryKind = 7 // as kindIDs, and then for how long the partition keeps ids
	kindAgeMark  entryKind = 8 // a reading of the stopwatch (partition_age.go)
)

// hasRecords reports whether entries of this kind have records.
func (k entryKind) hasRecords() bool { return k == kindData || k.hasIDs() }

// hasIDs reports whether entries of this kind have ids.
func (k entryKind) hasIDs() bool { return k == kindIDs || k == kindWindow }

// windowBytes returns how many bytes come after the ids.
func (k entryKind) windowBytes() int {
	if k == kindWindow {
		return 8
	}
	return 0
}

// version returns the version of entries of this kind. Programs that are older than a kind refuse its entries by their version.
func (k entryKind) version() uint8 {
	switch {
	case k >= kindAgeMark:
		return 5
	case k >= kindWindow:
		return 4
	case k >= kindRestored:
		return 3
	case k >= kindControl:
		return 2
	}
	return 1
}

// entryHeader is the header of a partition's entry. The package comment shows its layout.
type entryHeader struct {
	kind    entryKind
	term    storage.Term // the proposer's term
	number  uint64
	follows uint64
	batches uint32
	records uint32
	time    int64
	region  uint32
}

// Descriptor describes one batch of an entry.
type Descriptor struct {
	Producer uint64 // 0 if the batch is not deduplicated
	Epoch    uint16
	Sequence uint64
	Count    uint32         // number of records
	Offset   storage.Offset // offset of the first record
}

// put writes the header into the first entryHeaderBytes of b.
func (h *entryHeader) put(b []byte) {
	_ = b[entryHeaderBytes-1]
	b[0] = h.kind.version()
	b[1] = byte(h.kind)
	binary.LittleEndian.PutUint64(b[2:], uint64(h.term))
	binary.LittleEndian.PutUint64(b[10:], h.number)
	binary.LittleEndian.PutUint64(b[18:], h.follows)
	binary.LittleEndian.PutUint32(b[26:], h.batches)
	binary.LittleEndian.PutUint32(b[30:], h.records)
	binary.LittleEndian.PutUint64(b[34:], uint64(h.time))
	binary.LittleEndian.PutUint32(b[42:], h.region)
}

// parseEntry decodes the header of an entry and checks everything except the batches.
func parseEntry(b []byte) (entryHeader, error) {
	h, err := parseHeader(b)
	switch {
	case err != nil:
	case h.kind.hasRecords():
		err = checkDescriptors(b, h)
	case h.kind == kindRestored:
		err = checkRestored(b, h)
	}
	return h, err
}

// parseHeader decodes the header of b and checks that b has the size that the header says.
func parseHeader(b []byte) (entryHeader, error) {
	if len(b) < entryHeaderBytes {
		return entryHeader{}, malformed("entry", "%d bytes are fewer than the header's %d", len(b), entryHeaderBytes)
	}
	if b[0] > maxEntryVersion {
		return entryHeader{}, &VersionError{What: "entry", Version: b[0], Reads: maxEntryVersion}
	}
	h := entryHeader{
		kind:    entryKind(b[1]),
		term:    storage.Term(binary.LittleEndian.Uint64(b[2:])),
		number:  binary.LittleEndian.Uint64(b[10:]),
		follows: binary.LittleEndian.Uint64(b[18:]),
		batches: binary.LittleEndian.Uint32(b[26:]),
		records: binary.LittleEndian.Uint32(b[30:]),
		time:    int64(binary.LittleEndian.Uint64(b[34:])),
		region:  binary.LittleEndian.Uint32(b[42:]),
	}
	if b[0] != h.kind.version() {
		return entryHeader{}, malformed("entry", "kind %d in version %d", h.kind, b[0])
	}
	switch h.kind {
	case kindData, kindIDs, kindWindow:
		if h.region > MaxEntryBytes {
			return entryHeader{}, malformed("entry", "batches of %d bytes, limit %d", h.region, MaxEntryBytes)
		}
		if h.term == 0 || h.number == 0 || h.follows >= h.number || h.batches == 0 || h.records < h.batches {
			return entryHeader{}, malformed("entry", "impossible header %+v", h)
		}
		want := entryHeaderBytes + uint64(h.region) + descriptorBytes*uint64(h.batches) + uint64(h.kind.windowBytes())
		ids := int64(len(b)) - int64(want)
		if ids < 0 || (ids > 0) != h.kind.hasIDs() || ids%entryIDBytes != 0 {
			return entryHeader{}, malformed("entry", "%d bytes, but the header says %d", len(b), want)
		}
		if h.kind == kindWindow && entryWindow(b) <= 0 {
			return entryHeader{}, malformed("entry", "a window of %d ms", entryWindow(b))
		}
		return h, nil
	case kindLogStart:
		if len(b) != logStartBytes || h != (entryHeader{kind: kindLogStart}) {
			return entryHeader{}, malformed("entry", "impossible log start of %d bytes", len(b))
		}
		return h, nil
	case kindAgeMark:
		if len(b) != ageMarkBytes || h != (entryHeader{kind: kindAgeMark}) || uint64(ageMarkOf(b).at) > maxReading {
			return entryHeader{}, malformed("entry", "impossible age mark of %d bytes", len(b))
		}
		return h, nil
	case kindControl:
		if n := len(b) - entryHeaderBytes; n == 0 || n > MaxEntryBytes || h != (entryHeader{kind: kindControl}) {
			return entryHeader{}, malformed("entry", "impossible control entry of %d bytes", len(b))
		}
		return h, nil
	case kindRestored:
		if h.term != 0 || h.follows != 0 || h.records == 0 || h.region > maxRestoredBytes || uint64(len(b)) != entryHeaderBytes+uint64(h.region) {
			return entryHeader{}, malformed("entry", "impossible header %+v of %d bytes", h, len(b))
		}
		return h, nil
	}
	return entryHeader{}, malformed("entry", "kind %d", h.kind)
}

// checkDescriptors checks that no batch is empty and that the counts add up, because offsets are calculated from them. It also checks that
// the ids belong to records of the entry.
func checkDescriptors(b []byte, h entryHeader) error {
	var sum uint64
	ids := entryIDs(b, h)
	for at := entryHeaderBytes + int(h.region); at < len(b)-len(ids)-h.kind.windowBytes(); at += descriptorBytes {
		count := binary.LittleEndian.Uint32(b[at+18:])
		if count == 0 {
			return malformed("entry", "a batch without records")
		}
		sum += uint64(count)
	}
	if sum != uint64(h.records) {
		return malformed("entry", "the batches have %d records, but the header says %d", sum, h.records)
	}
	for first := uint32(0); len(ids) > 0; {
		var next entryID
		if next, ids = nextEntryID(ids); next.record < first || next.record >= h.records {
			return malformed("entry", "an id for record %d of %d", next.record, h.records)
		}
		first = next.record + 1
	}
	return nil
}

func appendDescriptor(b []byte, d Descriptor) []byte {
	b = binary.LittleEndian.AppendUint64(b, d.Producer)
	b = binary.LittleEndian.AppendUint16(b, d.Epoch)
	b = binary.LittleEndian.AppendUint64(b, d.Sequence)
	return binary.LittleEndian.AppendUint32(b, d.Count)
}

// descriptor decodes the i-th descriptor of an entry that parseEntry accepted. It does not set Offset.
func descriptor(payload []byte, h entryHeader, i int) Descriptor {
	b := payload[entryHeaderBytes+int(h.region)+i*descriptorBytes:]
	return Descriptor{
		Producer: binary.LittleEndian.Uint64(b),
		Epoch:    binary.LittleEndian.Uint16(b[8:]),
		Sequence: binary.LittleEndian.Uint64(b[10:]),
		Count:    binary.LittleEndian.Uint32(b[18:]),
	}
}

// encodeLogStart encodes the entry that moves the log start to o.
func encodeLogStart(o storage.Offset) []byte {
	b := make([]byte, logStartBytes)
	(&entryHeader{kind: kindLogStart}).put(b)
	binary.LittleEndian.PutUint64(b[entryHeaderBytes:], uint64(o))
	return b
}

func logStart(payload []byte) storage.Offset {
	return storage.Offset(binary.LittleEndian.Uint64(payload[entryHeaderBytes:]))
}

// Batches returns the batches of an entry from a partition's log, one after the other, as their producers encoded them. It returns nil for
// an entry without records (control and void entries). The result aliases e.Payload and is valid as long as that.
func Batches(e storage.Entry) []byte {
	if e.Records == 0 {
		return nil
	}
	if isKept(e.Payload) {
		return e.Payload[keptHeaderBytes:]
	}
	region := binary.LittleEndian.Uint32(e.Payload[42:])
	return e.Payload[entryHeaderBytes : entryHeaderBytes+region : entryHeaderBytes+region]
}

// BatchCount returns the number of batches in Batches(e).
func BatchCount(e storage.Entry) int {
	if e.Records == 0 {
		return 0
	}
	if isKept(e.Payload) {
		return int(binary.LittleEndian.Uint32(e.Payload[2:]))
	}
	return int(binary.LittleEndian.Uint32(e.Payload[26:]))
}

// Descriptors returns a description of each batch of the entry e, in the order of Batches(e), with the offset of its first record. For an
// entry without records it returns none.
//
// Error: ErrFormat if e is not an entry of a partition.
func Descriptors(e storage.Entry) (iter.Seq[Descriptor], error) {
	if e.Records == 0 {
		return func(func(Descriptor) bool) {}, nil
	}
	if isKept(e.Payload) {
		return keptDescriptors(e)
	}
	if isRestored(e.Payload) {
		return restoredDescriptors(e)
	}
	h, err := parseEntry(e.Payload)
	if err != nil {
		return nil, err
	}
	if !h.kind.hasRecords() || h.records != e.Records {
		return nil, malformed("entry", "the log says %d records, but the entry says %d", e.Records, h.records)
	}
	return func(yield func(Descriptor) bool) {
		offset := e.Base
		for i := range int(h.batches) {
			d := descriptor(e.Payload, h, i)
			d.Offset = offset
			offset += storage.Offset(d.Count)
			if !yield(d) {
				return
			}
		}
	}, nil
}
