package jsapi

import (
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// This file maps the NATS setting max_msg_size to the stream's max_record_bytes.
//
// The stream's note stores the max_msg_size that the client asked for, and the limit that the stream had at that time.
// If the stream has another limit now, an operator has changed it, and max_msg_size reports the new limit. If the stream
// has no limit, as in old data, the value in the note applies to NATS clients.
//
// Without max_msg_size, nats-server takes all that max_payload admits. So such a stream gets the max_payload of the node
// that creates or updates it.

// sizing is the state with which a StreamConfig maps max_msg_size to max_record_bytes.
type sizing struct {
	limit         wire.RecordLimit // of the stream
	noClientLimit bool             // no NATS client has set max_msg_size
	setByOperator bool             // an operator has set the limit, so the next note must not attribute it to a client
}

// readLimit sets the size fields of settings that were read from a note. noted is the limit that the stream had when the
// note was written.
func (c *StreamConfig) readLimit(st *catalog.Stream, noted wire.RecordLimit) {
	c.sizing = sizing{limit: st.RecordLimit, noClientLimit: c.MaxSize <= 0}
	if st.RecordLimit != noted && st.RecordLimit != 0 {
		c.MaxSize = int64(st.RecordLimit)
	}
}

// chooseLimit sets c.limit for a stream that gets these settings. current is nil if the stream is new.
func (c *StreamConfig) chooseLimit(current *StreamConfig, maxPayload int) {
	if current != nil {
		c.limit = current.limit
	}
	switch {
	case c.MaxSize > 0 && current != nil && c.MaxSize == current.MaxSize:
	// The limit stays. Each update repeats max_msg_size, even if the stream's limit is another one.
	case c.MaxSize > 0:
		c.MaxSize = min(c.MaxSize, wire.MaxRecord)
		c.limit = wire.RecordLimit(c.MaxSize)
	case current == nil || !current.noClientLimit: // a new stream, or the client removes its max_msg_size
		c.limit = limitFor(maxPayload)
	case current.MaxSize > 0: // the operator's limit stays
		c.setByOperator = true
	default: // nobody has chosen a limit, so it only grows with max_payload
		c.limit = max(c.limit, limitFor(maxPayload))
	}
}

// limitFor returns the limit that admits each message of up to maxPayload bytes. 0 stands for the default limit.
func limitFor(maxPayload int) wire.RecordLimit {
	if maxPayload <= protocol.MaxPayload {
		return 0
	}
	return wire.RecordLimit(max(maxPayload, wire.MaxBatch+1)) // up to MaxBatch, the subject would count too
}

// sameSize reports whether a client asks for the max_msg_size that a stream has.
func (c *StreamConfig) sameSize(current *StreamConfig) bool {
	sameLimit := min(c.MaxSize, wire.MaxRecord) == min(current.MaxSize, wire.MaxRecord)
	neitherAsks := c.MaxSize < 0 && current.noClientLimit
	return sameLimit || neitherAsks
}

// CheckSize returns an error if a message is too large for the stream. size counts its headers and data. The partition
// may still refuse a message that is a few bytes below the limit.
func (c *StreamConfig) CheckSize(size int) error {
	const tooLarge = "message size exceeds maximum allowed"
	switch {
	case c.MaxSize >= 0 && int64(size) > c.MaxSize:
		return Refuse(400, 10054, "%s: the message has %d bytes, and max_msg_size of the stream is %d",
			tooLarge, size, c.MaxSize)
	case size > protocol.MaxPayload && size > c.limit.Bytes():
		return Refuse(400, 10054,
			"%s: the message has %d bytes, and max_record_bytes of the stream is %d: change max_msg_size to raise it",
			tooLarge, size, c.limit.Bytes())
	}
	return nil
}
