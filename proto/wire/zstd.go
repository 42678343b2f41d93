package wire

import (
	"runtime"
	"sync"

	"github.com/klauspost/compress/zstd"
)

// The whole process shares one decoder and one encoder. DecodeAll and EncodeAll are safe for concurrent use and keep no
// state between calls. They are created on first use, because most programs never compress. The decoder allows more
// concurrent calls than a node has event loops and readers. Otherwise an event loop could block while it waits for a
// free one.
var (
	zstdDecoder = sync.OnceValue(func() *zstd.Decoder {
		d, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(runtime.NumCPU()+16), zstd.WithDecodeAllCapLimit(true),
			zstd.WithDecoderMaxMemory(MaxBatch), zstd.WithDecoderMaxWindow(MaxBatch), zstd.WithDecoderLowmem(true))
		if err != nil {
			panic(err) // cannot happen, because the options are constants
		}
		return d
	})
	zstdEncoder = sync.OnceValue(func() *zstd.Encoder {
		e, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithEncoderCRC(false),
			zstd.WithWindowSize(MaxBatch), zstd.WithLowerEncoderMem(true))
		if err != nil {
			panic(err)
		}
		return e
	})
)

// decompress decompresses src, which must be one zstd frame with exactly want bytes of content. It uses scratch, or new
// memory if scratch is too small. If the frame has more content, decompression stops after want bytes, so a wrong
// length costs at most MaxBatch.
func decompress(scratch, src []byte, want int) ([]byte, error) {
	if err := oneZstdFrame(src); err != nil {
		return nil, err
	}
	if cap(scratch) < want {
		scratch = make([]byte, 0, want)
	}
	raw, err := zstdDecoder().DecodeAll(src, scratch[:0:want])
	if err != nil {
		return nil, malformed("batch", "zstd: %v", err)
	}
	if len(raw) != want {
		return nil, malformed("batch", "%d raw bytes, but the raw length is %d", len(raw), want)
	}
	return scratch[:want], nil // because of the capacity limit, DecodeAll never moves its destination
}

// oneZstdFrame checks that src is exactly one frame without a dictionary (RFC 8878 §3.1.1). zstd libraries handle
// several frames, or bytes after the first one, in different ways. But every reader must get the same records from a
// batch.
func oneZstdFrame(src []byte) error {
	var h zstd.Header
	if err := h.Decode(src); err != nil {
		return malformed("batch", "zstd: %v", err)
	}
	if h.Skippable || h.DictionaryID != 0 {
		return malformed("batch", "zstd: a skippable frame, or one with a dictionary")
	}
	rest := src[h.HeaderSize:]
	for {
		if len(rest) < 3 {
			return malformed("batch", "zstd: cut short")
		}
		// A block header has 3 bytes: 1 bit for the last block, 2 bits for the type, and 21 bits for the size.
		block := uint32(rest[0]) | uint32(rest[1])<<8 | uint32(rest[2])<<16
		size := int(block >> 3)
		if block>>1&3 == 1 { // RLE: a single byte that is repeated
			size = 1
		}
		last := block&1 == 1
		if last && h.HasCheckSum {
			size += 4
		}
		if len(rest) < 3+size {
			return malformed("batch", "zstd: cut short")
		}
		rest = rest[3+size:]
		if last {
			if len(rest) != 0 {
				return malformed("batch", "zstd: %d bytes follow the frame", len(rest))
			}
			return nil
		}
	}
}

// Compress appends raw to dst as one zstd frame. In a compressed batch, it follows RawLength.
func Compress(dst, raw []byte) []byte { return zstdEncoder().EncodeAll(raw, dst) }
