package frames

import "encoding/binary"

// FrameSize is how many bytes the frame that begins in b needs, as far as b tells.
func FrameSize(b []byte) int {
	if len(b) < 4 {
		return 4 // enough to refuse a length
	}
	return 4 + int(binary.LittleEndian.Uint32(b))
}
