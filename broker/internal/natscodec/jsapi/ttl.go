package jsapi

import (
	"github.com/tidewire/tidewire/broker/internal/streamrules"
	client "github.com/tidewire/tidewire/client/go"
)

// CheckTTL returns an error if the headers of a message have a time to live that the stream does not take.
func (c *StreamConfig) CheckTTL(headers []client.Header) error {
	for _, h := range headers {
		if h.Name != streamrules.TTLHeader {
			continue
		}
		switch ttl, ok := streamrules.ParseTTL(string(h.Value)); {
		case !c.AllowTTL && (ttl > 0 || !ok):
			return Refuse(400, 10166, "per-message TTL is disabled")
		case !ok:
			return Refuse(400, 10165, "invalid per-message TTL")
		case ttl == streamrules.Never && c.MaxAge > 0:
			return Refuse(400, 10165, "invalid per-message TTL: in Tidewire max_age holds for all messages, so use never only in a stream without it")
		}
	}
	return nil
}
