package entryfmt

import (
	"encoding/binary"
	"iter"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// Sizes of the parts of an entry (see the package comment), in bytes.
const (
	// MaxEntryBytes is the largest total size of the batches in one entry, unless it has only a large batch.
	MaxEntryBytes = 1 << 20

	HeaderBytes     = rpc.EntryHeaderBytes
	DescriptorBytes = 22
	IDBytes         = 20
	logStartBytes   = HeaderBytes + 8
	ageMarkBytes    = HeaderBytes + 16
	MaxEntryVersion = 6
)

var (
	_ = [1]struct{}{}[HeaderBytes-(1+1+8+8+8+4+4+8+4)] // compile-time check: the header in doc.go has 46 bytes
	_ = [1]struct{}{}[DescriptorBytes-(8+2+8+4)]
	_ = [1]struct{}{}[IDBytes-(4+wire.IDBytes)]
)

// Kind is the kind of a partition's entry.
type Kind uint8

const (
	KindData     Kind = 1
	KindLogStart Kind = 2
	KindControl  Kind = 3
	KindIDs      Kind = 5 // data, and some records have ids; 4 is KindKept
	KindRestored Kind = 6 // records with the offsets of another log (restored.go)
	KindWindow   Kind = 7 // as KindIDs, and then for how long the partition keeps ids
	KindAgeMark  Kind = 8 // a reading of the stopwatch (partition_age.go)

	KindSources        Kind = 9  // as KindIDs, and some records have sources (sources.go)
	KindSourceCommands Kind = 10 // commands of package sources
)

// HasRecords reports whether entries of this kind have records.
func (k Kind) HasRecords() bool { return k == KindData || k.HasIDs() }

// HasIDs reports whether entries of this kind have ids.
func (k Kind) HasIDs() bool { return k == KindIDs || k == KindWindow || k == KindSources }

// trailerBytes returns how many bytes come after the ids. payload has at least HeaderBytes.
func (k Kind) trailerBytes(payload []byte) uint64 {
	switch k {
	case KindWindow:
		return 8
	case KindSources:
		return sourcesFixedBytes + uint64(binary.LittleEndian.Uint32(payload[len(payload)-sourcesFixedBytes:]))
	}
	return 0
}

// version returns the version of entries of this kind. Programs that are older than a kind refuse its entries by their
// version.
func (k Kind) version() uint8 {
	switch {
	case k >= KindSources:
		return 6
	case k >= KindAgeMark:
		return 5
	case k >= KindWindow:
		return 4
	case k >= KindRestored:
		return 3
	case k >= KindControl:
		return 2
	}
	return 1
}

// Header is the header of a partition's entry. The package comment shows its layout.
type Header struct {
	Kind    Kind
	Term    storage.Term // the proposer's term
	Number  uint64
	Follows uint64
	Batches uint32
	Records uint32
	Time    int64
	Region  uint32 // the total size of the batches, in bytes
}

// Descriptor describes one batch of an entry.
type Descriptor struct {
	Producer uint64 // 0 if the batch is not deduplicated
	Epoch    uint16
	Sequence uint64
	Count    uint32         // number of records
	Offset   storage.Offset // offset of the first record
}

// Put writes the header into the first HeaderBytes of b.
func (h *Header) Put(b []byte) {
	_ = b[HeaderBytes-1]
	b[0] = h.Kind.version()
	b[1] = byte(h.Kind)
	binary.LittleEndian.PutUint64(b[2:], uint64(h.Term))
	binary.LittleEndian.PutUint64(b[10:], h.Number)
	binary.LittleEndian.PutUint64(b[18:], h.Follows)
	binary.LittleEndian.PutUint32(b[26:], h.Batches)
	binary.LittleEndian.PutUint32(b[30:], h.Records)
	binary.LittleEndian.PutUint64(b[34:], uint64(h.Time))
	binary.LittleEndian.PutUint32(b[42:], h.Region)
}

// Parse decodes the header of an entry and checks everything except the batches.
func Parse(b []byte) (Header, error) {
	h, err := ParseHeader(b)
	switch {
	case err != nil:
	case h.Kind.HasRecords():
		err = checkDescriptors(b, h)
	case h.Kind == KindRestored:
		err = checkRestored(b, h)
	}
	return h, err
}

// ParseHeader decodes the header of b and checks that b has the size that the header says.
func ParseHeader(b []byte) (Header, error) {
	if len(b) < HeaderBytes {
		return Header{}, rpc.Malformed("entry", "%d bytes are fewer than the header's %d", len(b), HeaderBytes)
	}
	if b[0] > MaxEntryVersion {
		return Header{}, &rpc.VersionError{What: "entry", Version: b[0], Reads: MaxEntryVersion}
	}
	h := Header{
		Kind:    Kind(b[1]),
		Term:    storage.Term(binary.LittleEndian.Uint64(b[2:])),
		Number:  binary.LittleEndian.Uint64(b[10:]),
		Follows: binary.LittleEndian.Uint64(b[18:]),
		Batches: binary.LittleEndian.Uint32(b[26:]),
		Records: binary.LittleEndian.Uint32(b[30:]),
		Time:    int64(binary.LittleEndian.Uint64(b[34:])),
		Region:  binary.LittleEndian.Uint32(b[42:]),
	}
	if b[0] != h.Kind.version() {
		return Header{}, rpc.Malformed("entry", "kind %d in version %d", h.Kind, b[0])
	}
	switch h.Kind {
	case KindData, KindIDs, KindWindow, KindSources:
		if !h.regionWithin(MaxEntryBytes) {
			return Header{}, rpc.Malformed("entry", "batches of %d bytes, limit %d", h.Region, MaxEntryBytes)
		}
		chained := h.Term != 0 && h.Follows < h.Number
		hasRecords := h.Batches != 0 && h.Records >= h.Batches
		if !chained || !hasRecords {
			return Header{}, rpc.Malformed("entry", "impossible header %+v", h)
		}
		want := HeaderBytes + uint64(h.Region) + DescriptorBytes*uint64(h.Batches) + h.Kind.trailerBytes(b)
		ids := int64(len(b)) - int64(want)
		if ids < 0 || (ids > 0) != h.Kind.HasIDs() || ids%IDBytes != 0 {
			return Header{}, rpc.Malformed("entry", "%d bytes, but the header says %d", len(b), want)
		}
		if window := Window(b, h); window < 0 || h.Kind == KindWindow && window == 0 {
			return Header{}, rpc.Malformed("entry", "a window of %d ms", window)
		}
		return h, nil
	case KindLogStart:
		if len(b) != logStartBytes || h != (Header{Kind: KindLogStart}) {
			return Header{}, rpc.Malformed("entry", "impossible log start of %d bytes", len(b))
		}
		return h, nil
	case KindAgeMark:
		if len(b) != ageMarkBytes || h != (Header{Kind: KindAgeMark}) || uint64(AgeMarkOf(b).At) > MaxReading {
			return Header{}, rpc.Malformed("entry", "impossible age mark of %d bytes", len(b))
		}
		return h, nil
	case KindControl, KindSourceCommands:
		if n := len(b) - HeaderBytes; n == 0 || n > MaxEntryBytes || h != (Header{Kind: h.Kind}) {
			return Header{}, rpc.Malformed("entry", "impossible control entry of %d bytes", len(b))
		}
		return h, nil
	case KindRestored:
		chained := h.Term != 0 || h.Follows != 0
		sizeFits := h.regionWithin(maxRestoredBytes) && uint64(len(b)) == HeaderBytes+uint64(h.Region)
		if chained || h.Records == 0 || !sizeFits {
			return Header{}, rpc.Malformed("entry", "impossible header %+v of %d bytes", h, len(b))
		}
		return h, nil
	}
	return Header{}, rpc.Malformed("entry", "kind %d", h.Kind)
}

// regionWithin reports whether the batches have at most limit bytes, or are one large batch.
func (h *Header) regionWithin(limit uint32) bool {
	oneLargeBatch := h.Batches == 1 && h.Region <= wire.MaxLargeBatch
	return h.Region <= limit || oneLargeBatch
}

// checkDescriptors checks that no batch is empty and that the counts add up, because offsets are calculated from them.
// It also checks that the ids belong to records of the entry.
func checkDescriptors(b []byte, h Header) error {
	var sum uint64
	ids := IDs(b, h)
	for i := range int(h.Batches) {
		count := DescriptorAt(b, h, i).Count
		if count == 0 {
			return rpc.Malformed("entry", "a batch without records")
		}
		sum += uint64(count)
	}
	if sum != uint64(h.Records) {
		return rpc.Malformed("entry", "the batches have %d records, but the header says %d", sum, h.Records)
	}
	for first := uint32(0); len(ids) > 0; {
		var next ID
		next, ids = NextID(ids)
		if next.Record < first || next.Record >= h.Records {
			return rpc.Malformed("entry", "an id for record %d of %d", next.Record, h.Records)
		}
		first = next.Record + 1
	}
	return nil
}

// AppendDescriptor appends d, without its Offset.
func AppendDescriptor(b []byte, d Descriptor) []byte {
	b = binary.LittleEndian.AppendUint64(b, d.Producer)
	b = binary.LittleEndian.AppendUint16(b, d.Epoch)
	b = binary.LittleEndian.AppendUint64(b, d.Sequence)
	return binary.LittleEndian.AppendUint32(b, d.Count)
}

// DescriptorAt decodes the i-th descriptor of an entry that Parse accepted. It does not set Offset.
func DescriptorAt(payload []byte, h Header, i int) Descriptor {
	b := payload[HeaderBytes+int(h.Region)+i*DescriptorBytes:]
	return Descriptor{
		Producer: binary.LittleEndian.Uint64(b),
		Epoch:    binary.LittleEndian.Uint16(b[8:]),
		Sequence: binary.LittleEndian.Uint64(b[10:]),
		Count:    binary.LittleEndian.Uint32(b[18:]),
	}
}

// EncodeControl encodes a control entry.
func EncodeControl(data []byte) []byte {
	b := make([]byte, HeaderBytes, HeaderBytes+len(data))
	(&Header{Kind: KindControl}).Put(b)
	return append(b, data...)
}

// EncodeLogStart encodes the entry that moves the log start to o.
func EncodeLogStart(o storage.Offset) []byte {
	b := make([]byte, logStartBytes)
	(&Header{Kind: KindLogStart}).Put(b)
	binary.LittleEndian.PutUint64(b[HeaderBytes:], uint64(o))
	return b
}

// LogStart decodes an entry of KindLogStart.
func LogStart(payload []byte) storage.Offset {
	return storage.Offset(binary.LittleEndian.Uint64(payload[HeaderBytes:]))
}

// Batches returns the batches of an entry from a partition's log, one after the other, as their producers encoded them.
// It returns nil for an entry without records (control and void entries). The result aliases e.Payload and is valid as
// long as that.
func Batches(e storage.Entry) []byte {
	if e.Records == 0 {
		return nil
	}
	if isKept(e.Payload) {
		return e.Payload[KeptHeaderBytes:]
	}
	region := binary.LittleEndian.Uint32(e.Payload[42:])
	return e.Payload[HeaderBytes : HeaderBytes+region : HeaderBytes+region]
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

// Descriptors returns a description of each batch of the entry e, in the order of Batches(e), with the offset of its
// first record. For an entry without records it returns none.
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
	h, err := Parse(e.Payload)
	if err != nil {
		return nil, err
	}
	if !h.Kind.HasRecords() || h.Records != e.Records {
		return nil, rpc.Malformed("entry", "the log says %d records, but the entry says %d", e.Records, h.Records)
	}
	return func(yield func(Descriptor) bool) {
		offset := e.Base
		for i := range int(h.Batches) {
			d := DescriptorAt(e.Payload, h, i)
			d.Offset = offset
			offset += storage.Offset(d.Count)
			if !yield(d) {
				return
			}
		}
	}, nil
}
