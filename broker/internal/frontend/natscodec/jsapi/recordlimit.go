package jsapi

import (
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// max_msg_size sets max_record_bytes of a stream. The note of the stream has the value that the client asked for, and
// the limit that the stream had then. If the stream has another limit now, an operator has changed it, and max_msg_size
// reports that. If it has none, as in old data, the value of the note holds for NATS clients.
//
// Without max_msg_size, nats-server takes all that max_payload admits. So such a stream gets the max_payload of the node
// that creates or updates it.

// sizing is what a StreamConfig knows of max_record_bytes.
type sizing struct {
	limit    wire.RecordLimit // of the stream
	unasked  bool             // no NATS client has set a limit
	operator bool             // the next note must not say that a client has set it
}

// readLimit completes settings from a note, which was written when the stream had the limit noted.
func (c *StreamConfig) readLimit(st *catalog.Stream, noted wire.RecordLimit) {
	c.sizing = sizing{limit: st.RecordLimit, unasked: c.MaxSize <= 0}
	if st.RecordLimit != noted && st.RecordLimit != 0 {
		c.MaxSize = int64(st.RecordLimit)
	}
}

// chooseLimit decides the limit of a stream that gets these settings. has is nil for a new stream.
func (c *StreamConfig) chooseLimit(has *StreamConfig, maxPayload int) {
	if has != nil {
		c.limit = has.limit
	}
	switch {
	case c.MaxSize > 0 && has != nil && c.MaxSize == has.MaxSize: // each update repeats it, also if the stream lacks that limit
	case c.MaxSize > 0:
		c.MaxSize = min(c.MaxSize, wire.MaxRecord)
		c.limit = wire.RecordLimit(c.MaxSize)
	case has == nil || !has.unasked:
		c.limit = limitFor(maxPayload)
	case has.MaxSize > 0:
		c.operator = true
	default:
		c.limit = max(c.limit, limitFor(maxPayload))
	}
}

// limitFor returns the limit that admits each message of up to maxPayload bytes.
func limitFor(maxPayload int) wire.RecordLimit {
	if maxPayload <= protocol.MaxPayload {
		return 0
	}
	return wire.RecordLimit(max(maxPayload, wire.MaxBatch+1)) // up to MaxBatch, the subject would count too
}

// sameSize reports whether a client asks for the max_msg_size that a stream has.
func (c *StreamConfig) sameSize(has *StreamConfig) bool {
	return min(c.MaxSize, wire.MaxRecord) == min(has.MaxSize, wire.MaxRecord) || c.MaxSize < 0 && has.unasked
}

// CheckSize returns an error if the stream takes no message with so many bytes of headers and data. The partition may
// refuse one that is a few bytes below the limit.
func (c *StreamConfig) CheckSize(size int) error {
	const tooLarge = "message size exceeds maximum allowed"
	switch {
	case c.MaxSize >= 0 && int64(size) > c.MaxSize:
		return Refuse(400, 10054, "%s: the message has %d bytes, and max_msg_size of the stream is %d", tooLarge, size, c.MaxSize)
	case size > protocol.MaxPayload && size > c.limit.Bytes():
		return Refuse(400, 10054, "%s: the message has %d bytes, and max_record_bytes of the stream is %d: change max_msg_size to raise it",
			tooLarge, size, c.limit.Bytes())
	}
	return nil
}
