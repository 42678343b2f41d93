// Package wire encodes and decodes the frames of docs/protocol.md. It does no I/O.
//
// A connection begins with the four bytes of Magic, which the side that dialled
// sends once. After that, both sides send frames. Integers are little-endian:
//
//	0        4    5              6        10
//	+--------+----+--------------+--------+--- ... ---+
//	| Length | Op | Version:Flags| Corr   | Body      |
//	+--------+----+--------------+--------+--- ... ---+
//
//	Length  u32  bytes that follow this field: 6 + len(Body), at most the receiver's frame limit
//	Op      u8   kind of frame; 0 is invalid, so zeroed bytes never decode
//	Version u4   version of this op's body (high half of the byte); 0, or 1 with a feature
//	Flags   u4   see Flags (low half); undefined bits are zero
//	Corr    u32  number of the conversation that the frame belongs to, chosen by the client; 0 is the connection itself
//
// A conversation is a request with its answer, an open producer, or a subscription.
// Its number can be used again after the frame that ends the conversation.
//
// Every body has exactly one encoding: varints are minimal, reserved bits are zero, and no byte follows the last field.
// If a decoder accepts a body, encoding the result gives the same bytes.
//
// Decoded frames, batches and records refer to the bytes that they were decoded from, and are valid only as long as
// those. Decoders never panic. They allocate at most a small multiple of their input, and decompression at most
// MaxBatch.
package wire

// Magic is sent first on every connection. No text, TLS record or HTTP request begins with its first byte.
const Magic = "\xd7TWP"

// Version is the protocol version that every client and node speaks. VersionSources is the newest one.
const Version = 1

// Sizes that are part of the protocol, in bytes.
const (
	HeaderBytes = 10 // the frame header, Length included

	// MaxHelloFrame limits a frame before the handshake is done.
	MaxHelloFrame = 4 << 10
	// MaxTokenHello replaces MaxHelloFrame for a HELLO with MechanismJWT.
	MaxTokenHello = MaxHelloFrame + 16<<10
	// MaxBatch is the size of the largest batch that a producer may send, with its Length field, unless it is a large
	// batch (see MaxLargeBatch). It is also the largest size of the decompressed records of a batch.
	MaxBatch = 1 << 20
	// MinBatchLimit is the smallest batch limit that a node may announce.
	MinBatchLimit = 64 << 10
	// MaxFilteredBatch is the size of the largest batch that a node may create by filtering: the records of any batch,
	// with an offset delta of up to three bytes before each of 65,535 records.
	MaxFilteredBatch = MaxBatch + 256<<10
	// MinFrameLimit is the smallest frame limit that a side may announce. A RECORDS frame with any batch fits into it.
	MinFrameLimit = MaxFilteredBatch + 4<<10
	// DefaultFrameLimit is the frame limit that a side announces by default.
	DefaultFrameLimit = MaxBatch + 512<<10
	// MaxFrameLimit is the largest frame limit that a side may announce.
	MaxFrameLimit = 64 << 20

	// MaxText limits the names of clients and servers, mechanisms and addresses.
	// MaxMessage limits the message of an ERROR or GOAWAY. Encoders cut longer texts.
	MaxText    = 255
	MaxMessage = 1024
)

// Other limits that are part of the protocol.
const (
	// MaxInFlightBatches is how many unacknowledged batches a producer may have in one partition.
	MaxInFlightBatches = 256
	// MaxPartitions limits the partitions of a stream, MaxStreamSubjects the filters of a stream, and MaxReplicas the
	// replicas that TOPOLOGY lists for a partition. So the description of one stream always fits into a frame.
	MaxPartitions     = 4096
	MaxStreamSubjects = 256
	MaxReplicas       = 16
)

var (
	_ = [1]struct{}{}[HeaderBytes-(4+1+1+4)] // compile-time check: the header above has 10 bytes
	// Compile-time check: any batch, with a Span and an offset delta for each record, fits into MaxFilteredBatch.
	_ = [1]struct{}{}[max(0, batchFixed+MaxSubject+2+MaxBatch+3*65535-MaxFilteredBatch)]
)
