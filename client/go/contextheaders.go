package client

import (
	"context"
	"slices"
	"strings"
)

// WithContextHeaders makes the client add the headers that f returns for the context of a publish, for example those of
// a trace. Package oteltrace has this option for OpenTelemetry. It applies to every record that the client publishes,
// also to the writes of a KV.
//
// The headers of f replace those of the message with the same names, in upper or lower case. A header with an empty
// value only removes them. The client changes neither the slice of the message nor that of f.
//
// The goroutine that publishes calls f, so f must be safe for concurrent use. If the option is given twice, the last
// one counts.
func WithContextHeaders(f func(ctx context.Context) []Header) Option {
	return func(c *config) { c.contextHeaders = f }
}

// addContextHeaders gives m the headers of WithContextHeaders.
func (c *Client) addContextHeaders(ctx context.Context, m *Message) {
	if c.cfg.contextHeaders != nil {
		m.Headers = c.withContextHeaders(ctx, m.Headers)
	}
}

// withContextHeaders returns a message's own headers merged with those for ctx. It does not change own.
func (c *Client) withContextHeaders(ctx context.Context, own []Header) []Header {
	added := c.cfg.contextHeaders(ctx)
	if len(added) == 0 {
		return own
	}
	all := make([]Header, 0, len(own)+len(added))
	for _, h := range own {
		if !slices.ContainsFunc(added, func(a Header) bool { return strings.EqualFold(a.Name, h.Name) }) {
			all = append(all, h)
		}
	}
	for _, h := range added {
		if len(h.Value) > 0 {
			all = append(all, h)
		}
	}
	return all
}
