//go:build sim || faults

package conformance_test

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
)

const manages = "it publishes and reads; streams and consumers are managed over gRPC"

var httpDoor = &adapter[*curl]{
	description: description{
		name: "HTTP",
		requests: func(t *testing.T) []string {
			return inSource(t, "../httpapi/server.go", `\{"[A-Z]+", "/v1/.*", (\w+)\}`)
		},
		beside: map[string]string{"it returns no record": "describe"},
		lacks: map[operation]string{consume: "a client keeps its own position, in the id of the last event", restore: manages, createStream: manages,
			updateStream: manages, deleteStream: manages, purge: manages, erase: manages, seekConsumer: manages, removeConsumer: manages},
	},
	dial: func(u *user) *curl {
		h := &curl{base: "http://" + u.node.Addr().String()}
		if u.certs != "" {
			h.base, h.TLSClientConfig = "https://"+u.node.Addr().String(), u.tls("http/1.1")
		}
		u.t.Cleanup(h.CloseIdleConnections)
		return h
	},
	do: []way[*curl]{
		{route{publish, "one record", "publish"}, func(h *curl, c *cell) ([]string, error) {
			return failure(h.all(c, "POST", "/v1/publish/"+c.record.Subject+"?"+queryOf(c), c.record.Value))
		}},
		{route{publish, "JSON Lines", "publishLines"}, func(h *curl, c *cell) ([]string, error) {
			return failure(h.all(c, "POST", "/v1/publish?"+queryOf(c), fmt.Appendf(nil, `{"subject":%q,"value":%q}`, c.record.Subject, c.record.Value)))
		}},
		{route{put, "PUT", "putKey"}, func(h *curl, c *cell) ([]string, error) { return failure(h.all(c, "PUT", keyPath(c), c.record.Value)) }},
		{route{put, "DELETE", "deleteKey"}, func(h *curl, c *cell) ([]string, error) { return failure(h.all(c, "DELETE", keyPath(c), nil)) }},
		{route{read, "events", "follow"}, (*curl).follow},
		{route{get, "range", "readRange"}, func(h *curl, c *cell) ([]string, error) {
			line, err := h.all(c, "GET", fmt.Sprintf("/v1/records/%s/%d?from=%d&to=%d", c.name, c.partition, c.offset, c.offset+1), nil)
			if is(err, wire.CodeOffsetRange) {
				return nil, nil
			} else if err != nil || len(line) == 0 {
				return nil, err
			}
			return valueIn(line)
		}},
		{route{newest, "GET", "getKey"}, func(h *curl, c *cell) ([]string, error) {
			value, err := h.all(c, "GET", keyPath(c), nil)
			if err != nil && strings.Contains(err.Error(), "UNKNOWN_KEY") {
				return nil, nil
			}
			return values(value), err
		}},
	},
}

// curl is a client of the HTTP door.
type curl struct {
	http.Transport
	base string
}

func keyPath(c *cell) string { return "/v1/kv/" + c.name + "/" + url.PathEscape(key) }

func queryOf(c *cell) string {
	q := url.Values{"key": {string(c.record.Key)}}
	for _, h := range c.record.Headers {
		q.Add("header", h.Name+"="+string(h.Value))
	}
	return q.Encode()
}

func valueIn(record []byte) ([]string, error) {
	var r struct{ Value string }
	err := json.Unmarshal(record, &r)
	return values([]byte(r.Value)), err
}

func (h *curl) open(c *cell, method, path string, body []byte) (io.ReadCloser, error) {
	r, err := http.NewRequestWithContext(c.ctx, method, h.base+path, bytes.NewReader(body))
	if err != nil {
		c.t.Fatal(err)
	}
	answer, err := h.RoundTrip(c.user.authorize(r))
	if err != nil {
		return nil, err
	}
	if answer.StatusCode >= http.StatusBadRequest {
		defer answer.Body.Close()
		why, _ := io.ReadAll(answer.Body)
		return nil, fmt.Errorf("%s: %s", answer.Status, why)
	}
	return answer.Body, nil
}

func (h *curl) all(c *cell, method, path string, body []byte) ([]byte, error) {
	answer, err := h.open(c, method, path, body)
	if err != nil {
		return nil, err
	}
	defer answer.Close()
	return io.ReadAll(answer)
}

func (h *curl) follow(c *cell) (got []string, err error) {
	events, err := h.open(c, "GET", "/v1/events/"+c.filter()+"?from=first", nil)
	if err != nil {
		return nil, err
	}
	c.t.Cleanup(func() { _ = events.Close() }) // the client stays on the list
	for in, event := bufio.NewReader(events), ""; !ended(got); {
		line, err := in.ReadString('\n')
		if err != nil {
			return got, err
		}
		switch name, text, _ := strings.Cut(strings.TrimSpace(line), ": "); {
		case name == "", name == "event":
			event = text
		case name == "data" && event == "":
			value, err := valueIn([]byte(text))
			if got = append(got, value...); err != nil {
				return got, err
			}
		case name == "data" && event != "ready":
			return got, fmt.Errorf("%s: %s", event, text)
		}
	}
	return got, nil
}
