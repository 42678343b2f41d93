package kafka

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/s2"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/tidewire/tidewire/proto/wire"
)

// codec is the compression of a batch.
type codec uint8

const (
	uncompressed codec = iota
	codecGzip
	codecSnappy
	codecLZ4
	codecZstd
)

// maxWindow is the largest window of zstd that the front end accepts. Levels up to 19 need no larger one.
const maxWindow = 8 << 20

// unpacker decompresses one batch at a time, and reuses its buffer and decoders. The zero value is ready.
type unpacker struct {
	raw    []byte // has room for one byte more than an ordinary batch has
	packed bytes.Reader
	gzip   gzip.Reader
	lz4    *lz4.Reader
	zstd   *zstd.Decoder
}

// unpack returns the decompressed records of a batch, which are valid until the next call. If they exceed both room and
// wire.MaxBatch, the error is errNoRoom.
func (u *unpacker) unpack(c codec, packed []byte, room int) (raw []byte, err error) {
	if c == uncompressed {
		return packed, nil
	}
	if u.raw == nil {
		u.raw = make([]byte, wire.MaxBatch+1)
		u.lz4 = lz4.NewReader(nil)
		u.zstd, err = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(maxWindow))
		if err != nil {
			panic(err) // the options are constant
		}
	}
	if usual := u.raw; room > wire.MaxBatch {
		u.raw = make([]byte, room+1)
		defer func() { u.raw = usual }()
	}
	u.packed.Reset(packed)
	defer u.packed.Reset(nil)
	switch c {
	case codecGzip:
		raw, err = u.readAll(&u.gzip, u.gzip.Reset(&u.packed))
	case codecSnappy:
		raw, err = u.snappy(packed)
	case codecLZ4:
		u.lz4.Reset(&u.packed)
		raw, err = u.readAll(u.lz4, nil)
	case codecZstd:
		raw, err = u.readAll(u.zstd, u.zstd.Reset(&u.packed))
	default:
		return nil, refused(kerr.UnsupportedCompressionType,
			"This batch has the compression %d. Use gzip, snappy, lz4 or zstd.", c)
	}
	if _, is := errors.AsType[*refusal](err); err != nil && !is && err != errNoRoom {
		err = refused(kerr.InvalidRecord, "This batch cannot be unpacked: %v", err)
	}
	return raw, err
}

// readAll reads r to its end, unless opening it has failed with err.
func (u *unpacker) readAll(r io.Reader, err error) ([]byte, error) {
	have := 0
	for err == nil && have < len(u.raw) {
		var n int
		n, err = r.Read(u.raw[have:])
		have += n
	}
	switch {
	case have == len(u.raw):
		return nil, errNoRoom
	case err == io.EOF:
		return u.raw[:have], nil
	}
	return nil, err
}

// javaSnappy begins the framing of Java's library. Two versions of four bytes follow, and then blocks, each after its
// length.
const javaSnappy = "\x82SNAPPY\x00"

// snappy unpacks one block, or Java's framing.
func (u *unpacker) snappy(packed []byte) (raw []byte, err error) {
	raw = u.raw[:0]
	if !bytes.HasPrefix(packed, []byte(javaSnappy)) {
		return appendBlock(raw, packed)
	}
	f := fieldReader{b: packed}
	f.take(int64(len(javaSnappy)) + 8) // the header and the two versions
	for len(f.b) > 0 && !f.bad && err == nil {
		if length := f.take(4); !f.bad {
			raw, err = appendBlock(raw, f.take(int64(binary.BigEndian.Uint32(length))))
		}
	}
	if f.bad {
		return nil, io.ErrUnexpectedEOF
	}
	return raw, err
}

// appendBlock decompresses a snappy block and appends it to raw. It returns errNoRoom if the result would fill raw's
// capacity.
func appendBlock(raw, block []byte) ([]byte, error) {
	n, err := s2.DecodedLen(block)
	if err != nil {
		return nil, err
	}
	if len(raw)+n >= cap(raw) {
		return nil, errNoRoom
	}
	_, err = s2.Decode(raw[len(raw):len(raw)+n], block)
	return raw[:len(raw)+n], err
}
