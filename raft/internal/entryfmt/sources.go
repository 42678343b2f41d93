package entryfmt

import "encoding/binary"

// sourcesFixedBytes is the size of the two fields that end an entry of KindSources: the size of the marks, and the
// window.
const sourcesFixedBytes = 8 + 4

// AppendMarks ends an entry of KindSources, after its ids. window may be 0. appendMarks appends the marks.
func AppendMarks(b []byte, window int64, appendMarks func([]byte) []byte) []byte {
	start := len(b)
	b = appendMarks(b)
	b = binary.LittleEndian.AppendUint32(b, uint32(len(b)-start))
	return binary.LittleEndian.AppendUint64(b, uint64(window))
}

// Marks returns the marks of an entry of KindSources that ParseHeader accepted.
func Marks(payload []byte) []byte {
	return payload[len(payload)-int(KindSources.trailerBytes(payload)) : len(payload)-sourcesFixedBytes]
}

// EncodeSourceCommands encodes an entry with commands for the partition's sources.
func EncodeSourceCommands(commands []byte) []byte {
	b := make([]byte, HeaderBytes, HeaderBytes+len(commands))
	(&Header{Kind: KindSourceCommands}).Put(b)
	return append(b, commands...)
}
