package jsapi

import client "github.com/tidewire/tidewire/client/go"

// CheckTTL returns an error if the headers of a message have a time to live that the stream does not take.
func (c *StreamConfig) CheckTTL(headers []client.Header) error {
	for _, h := range headers {
		if h.Name == "Nats-TTL" {
			return Refuse(400, 10166, "per-message TTL is disabled")
		}
	}
	return nil
}
