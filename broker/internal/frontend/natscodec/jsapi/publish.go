package jsapi

import (
	"bytes"
	"encoding/json"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/interop/importnames"
)

// ReadMessage checks a message against the stream's settings, sets the headers and the ID of m, and returns the
// publisher's expectations. mayRollUp authorizes the value of a rollup header. The header values alias the bytes of o.
func (c *StreamConfig) ReadMessage(o *protocol.Operation, m *client.Message,
	mayRollUp func(which string) error) (e Expectations, err error) {
	if err := c.CheckSize(len(o.Head) + len(o.Data)); err != nil {
		return e, err
	}
	if bytes.HasSuffix(o.Reply, []byte(FastSuffix)) {
		return e, Refuse(400, 10205,
			"batch publish is disabled: Tidewire has no fast batches; publish asynchronously instead")
	}
	if len(o.Head) == 0 {
		return Expectations{Subject: m.Subject}, nil
	}
	m.Headers = importnames.NATSHeaders(o.Head)
	if err := c.CheckTTL(m.Headers); err != nil {
		return e, err
	}
	for i, h := range m.Headers {
		if refusal := Headers[h.Name].Refusal; refusal != nil {
			return e, refusal
		}
		switch h.Name {
		case protocol.IDHeader:
			m.ID = string(h.Value)
		case protocol.TraceDest:
			m.Headers[i].Value = []byte(protocol.TraceDisabled)
		case protocol.BatchCommit:
			if refusal := CheckLevel(o.Head); refusal != nil {
				return e, refusal
			}
		case protocol.ExpectedStream:
			if string(h.Value) != c.Name {
				return e, Refuse(400, 10060, "expected stream does not match")
			}
		case streamrules.RollupHeader:
			if err := mayRollUp(string(h.Value)); err != nil {
				return e, err
			}
		}
	}
	return ParseExpectations(m.Subject, m.Headers)
}

// NotStored returns the answer to a message that a stream has not stored.
func NotStored(stream string, why *Error) []byte {
	b, _ := json.Marshal(struct {
		Error  *Error `json:"error"`
		Stream string `json:"stream"`
		Seq    uint64 `json:"seq"`
	}{Error: why, Stream: stream, Seq: 0})
	return b
}

// CheckTTL returns an error if the headers of a message have a time to live that the stream does not take.
func (c *StreamConfig) CheckTTL(headers []client.Header) error {
	for _, h := range headers {
		if h.Name != streamrules.TTLHeader {
			continue
		}
		ttl, ok := streamrules.ParseTTL(string(h.Value))
		switch {
		case !c.AllowTTL && (ttl > 0 || !ok):
			return Refuse(400, 10166, "per-message TTL is disabled")
		case !ok:
			return Refuse(400, 10165, "invalid per-message TTL")
		case ttl == streamrules.Never && c.MaxAge > 0:
			return Refuse(400, 10165,
				"invalid per-message TTL: in Tidewire max_age holds for all messages, so use never only in a stream without it")
		}
	}
	return nil
}

// AckStart returns the beginning of the answer to a message that a stream has stored. The sequence follows.
func AckStart(stream string) []byte {
	name, _ := json.Marshal(stream)
	return append(append([]byte(`{"stream":`), name...), `,"seq":`...)
}
