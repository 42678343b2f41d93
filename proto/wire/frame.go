package wire

import "encoding/binary"

// Flags are the low four bits of a frame's sixth byte.
type Flags uint8

// FlagMore means that another frame of the same answer follows. Only TOPOLOGY and RECORDS use it. The other bits are
// zero in version 1.
const FlagMore Flags = 1

// Frame is one frame. Body refers to the bytes that the frame was decoded from.
type Frame struct {
	Op      Op
	Version uint8 // of the body; 0, or 1 with a feature
	Flags   Flags
	Corr    uint32
	Body    []byte
}

// Decode decodes the frame at the start of b. n is the size of the whole frame, with its header. limit is the largest
// Length that Decode accepts. The frame's Body refers to b.
//
// Errors: ErrShort while the frame is incomplete; *TooLargeError as soon as the length has arrived;
// *MalformedError for a length below 6, op 0 or a flag that the op does not have. Decode accepts ops and
// body versions that this protocol version does not define. The receiver must answer them with UNSUPPORTED.
func Decode(b []byte, limit int) (f Frame, n int, err error) {
	f, body, err := DecodeHeader(b, limit)
	if err != nil {
		return Frame{}, 0, err
	}
	n = HeaderBytes + body
	if len(b) < n {
		return Frame{}, 0, ErrShort
	}
	f.Body = b[HeaderBytes:n:n]
	return f, n, nil
}

// DecodeHeader decodes the header at the start of b. It is for readers that read the body from the connection in parts.
// body is the size of the body, and f.Body is nil. The errors are those of Decode.
func DecodeHeader(b []byte, limit int) (f Frame, body int, err error) {
	if len(b) < 4 {
		return Frame{}, 0, ErrShort
	}
	length := binary.LittleEndian.Uint32(b)
	if length < HeaderBytes-4 {
		return Frame{}, 0, malformed("frame", "length %d is below %d", length, HeaderBytes-4)
	}
	if uint64(length) > uint64(limit) {
		return Frame{}, 0, &TooLargeError{What: "frame", Size: uint64(length), Limit: uint64(limit)}
	}
	if len(b) < HeaderBytes {
		return Frame{}, 0, ErrShort
	}
	f = Frame{
		Op:      Op(b[4]),
		Version: b[5] >> 4,
		Flags:   Flags(b[5] & 0x0f),
		Corr:    binary.LittleEndian.Uint32(b[6:]),
	}
	if f.Op == 0 {
		return Frame{}, 0, malformed("frame", "op 0")
	}
	undefinedFlag := f.Flags&^FlagMore != 0
	// An unknown op or a later body version may allow FlagMore.
	misplacedMore := f.Flags != 0 && f.Op != OpTopology && f.Op != OpRecords && f.Version == 0 && f.Op.Known()
	if undefinedFlag || misplacedMore {
		return Frame{}, 0, malformed("frame", "undefined flags %#x of %s", uint8(f.Flags), f.Op)
	}
	return f, int(length) - (HeaderBytes - 4), nil
}

// AppendTo appends the frame to dst.
func (f Frame) AppendTo(dst []byte) []byte {
	dst = appendHeader(dst, f.Op, f.Flags, f.Corr, len(f.Body))
	dst[len(dst)-HeaderBytes+5] |= f.Version << 4
	return append(dst, f.Body...)
}

func appendHeader(dst []byte, op Op, flags Flags, corr uint32, body int) []byte {
	dst = binary.LittleEndian.AppendUint32(dst, uint32(HeaderBytes-4+body))
	dst = append(dst, byte(op), byte(flags))
	return binary.LittleEndian.AppendUint32(dst, corr)
}

// begin appends a header. After the body was appended, end fills in its length.
func begin(dst []byte, op Op, flags Flags, corr uint32) (out []byte, at int) {
	return appendHeader(dst, op, flags, corr, 0), len(dst)
}

// beginVersion appends a header for a body of another version than 0.
func beginVersion(dst []byte, op Op, version uint8, flags Flags, corr uint32) (out []byte, at int) {
	return begin(dst, op, flags|Flags(version<<4), corr)
}

// end fills in the length of the frame that begins at dst[at].
func end(dst []byte, at int) []byte {
	binary.LittleEndian.PutUint32(dst[at:], uint32(len(dst)-at-4))
	return dst
}
