//go:build sim || faults

package conformance_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/broker/internal/frontend/logapi"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

const notInConsole = "the console publishes single records, and deletes nothing"

var consoleDoor = &adapter[*browser]{
	description: description{
		name:     "console",
		requests: func(t *testing.T) []string { return inSource(t, "../console/*.go", `"(\w+)":\s+callOf\(`) },
		lacks: map[operation]string{put: notInConsole, restore: notInConsole, deleteStream: notInConsole, purge: notInConsole, erase: notInConsole,
			removeConsumer: notInConsole, consume: "the console is no member of a consumer"},
		beside: map[string]string{
			"they describe, and return no record":             "Session Pulses Examine ListEvents GetCluster ListMoves ListStreams GetStream StreamForm ListConsumers GetConsumer",
			"they return figures, and no record":              "PastPulses StreamPast ConsumerPast GetClusterForecast GetAutopilot",
			"they concern clients":                            "ListClients GetClient Disconnect",
			"they are a Search that selects other records":    "ListKeys ListDeadLetters",
			"it is the method of gRPC, which is no operation": "RedriveConsumer ListFailedJobs",
		},
	},
	dial: func(u *user) *browser {
		b := &browser{base: "http://" + u.node.Port.AdminAddr().String()}
		if u.certs != "" {
			b.base, b.TLSClientConfig = "https://"+u.node.Port.AdminAddr().String(), u.tls("http/1.1")
		}
		u.t.Cleanup(b.CloseIdleConnections)
		return b
	},
	do: []way[*browser]{
		{route{publish, "Produce", "Produce"}, (*browser).upload},
		{route{publish, "Produce after a check", "CheckUpload Produce"}, func(b *browser, c *cell) ([]string, error) {
			if _, err := b.call(c, "CheckUpload", map[string]any{"subject": c.record.Subject, "valueBytes": len(c.record.Value)}); err != nil {
				return nil, err
			}
			return b.upload(c)
		}},
		{route{read, "Search", "Search"}, func(b *browser, c *cell) ([]string, error) { return b.readAll(c, "") }},
		{route{read, "Search in values", "Search"}, func(b *browser, c *cell) ([]string, error) { return b.readAll(c, "the ") }},
		{route{get, "Search", "Search"}, func(b *browser, c *cell) ([]string, error) {
			found, err := b.search(c, logapi.Search{Stream: c.name, At: map[uint32]uint64{c.partition: c.offset}, Limit: 1, Whole: true})
			if len(found.Hits) == 0 || found.Hits[0].Record.Offset != c.offset {
				return nil, err
			}
			return b.save(c, found.Hits[0])
		}},
		{route{newest, "GetValue", "GetValue"}, func(b *browser, c *cell) ([]string, error) {
			var got struct {
				Entry      entry
				ValueBytes int
			}
			if err := b.ask(c, "GetValue", &logv1.GetValueRequest{Stream: c.name, Key: []byte(key)}, &got); err != nil {
				return nil, err
			}
			got.Entry.ValueBytes = got.ValueBytes
			return b.save(c, got.Entry.hit(c))
		}},
		{route{newest, "GetHistory", "GetHistory"}, func(b *browser, c *cell) (got []string, err error) {
			var history []entry
			err = b.ask(c, "GetHistory", &logv1.GetHistoryRequest{Stream: c.name, Key: []byte(key)}, &history)
			for _, e := range history {
				saved, err := b.save(c, e.hit(c))
				if got = append(got, saved...); err != nil {
					return got, err
				}
			}
			return got, err
		}},
		{route{createStream, "CreateStream", "ParseStream CreateStream"}, func(b *browser, c *cell) ([]string, error) {
			var parsed struct{ Request json.RawMessage }
			if err := b.ask(c, "ParseStream", map[string]string{"name": c.other()}, &parsed); err != nil {
				return nil, err
			}
			return failure(b.call(c, "CreateStream", parsed.Request))
		}},
		{route{updateStream, "UpdateStream", "UpdateStream"}, func(b *browser, c *cell) ([]string, error) {
			return failure(b.call(c, "UpdateStream", &adminv1.UpdateStreamRequest{Stream: &adminv1.Stream{Name: c.name, Retention: &adminv1.Retention{MaxRecords: 1e6}}}))
		}},
		{route{seekConsumer, "SeekConsumer", "SeekConsumer"}, func(b *browser, c *cell) ([]string, error) {
			return failure(b.call(c, "SeekConsumer", seekOf(c)))
		}},
	},
}

// browser makes the calls of the console's page.
type browser struct {
	http.Transport
	base string
}

func (b *browser) call(c *cell, name string, request any) ([]byte, error) {
	body, err := json.Marshal(request)
	if m, ok := request.(proto.Message); ok {
		body, err = protojson.Marshal(m)
	}
	if err != nil {
		c.t.Fatal(err)
	}
	return b.post(c, name, body, http.Header{"Content-Type": {"application/json"}})
}

// upload publishes the record of the cell, with its value after the JSON.
func (b *browser) upload(c *cell) ([]string, error) {
	m := messageOf(c.record)
	m.Value = nil
	head, err := protojson.Marshal(&logv1.ProduceRequest{Message: m})
	if err != nil {
		c.t.Fatal(err)
	}
	header := http.Header{"Content-Type": {"application/octet-stream"}, "Tidewire-Json-Bytes": {fmt.Sprint(len(head))}}
	return failure(b.post(c, "Produce", append(head, c.record.Value...), header))
}

func (b *browser) post(c *cell, name string, body []byte, header http.Header) ([]byte, error) {
	r, err := http.NewRequestWithContext(c.ctx, http.MethodPost, b.base+"/console/api/"+name, bytes.NewReader(body))
	if err != nil {
		c.t.Fatal(err)
	}
	r.Header = header
	answer, err := b.RoundTrip(c.user.authorize(r))
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()
	if body, err = io.ReadAll(answer.Body); err == nil && answer.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", answer.Status, body)
	}
	return body, err
}

type page struct {
	Hits   []hit
	Next   map[uint32]uint64
	Losses []logapi.Loss
}

// hit has the part of a value that begins at ValueStart.
type hit struct {
	Record struct {
		Partition uint32
		Offset    uint64 `json:",string"`
		Value     []byte
	}
	ValueStart, ValueBytes int
}

// entry has the beginning of a value of the target's key.
type entry struct {
	Revision   uint64 `json:",string"`
	Value      []byte
	ValueBytes int
}

func (e entry) hit(c *cell) (h hit) {
	h.Record.Partition, h.Record.Offset, h.Record.Value, h.ValueBytes = c.partition, e.Revision, e.Value, e.ValueBytes
	return h
}

// save returns the complete value of a hit. It reads the missing pieces, as the page does for a download.
func (b *browser) save(c *cell, h hit) ([]string, error) {
	value := h.Record.Value
	if h.ValueStart > 0 {
		value = nil
	}
	for len(value) < h.ValueBytes {
		found, err := b.search(c, logapi.Search{Stream: c.name, At: map[uint32]uint64{h.Record.Partition: h.Record.Offset}, Limit: 1,
			Whole: true, ValueStart: uint32(len(value))})
		if err != nil {
			return nil, err
		}
		if len(found.Hits) == 0 || found.Hits[0].Record.Offset != h.Record.Offset || len(found.Hits[0].Record.Value) == 0 {
			return nil, fmt.Errorf("the value at offset %d ends after %d of %d bytes", h.Record.Offset, len(value), h.ValueBytes)
		}
		value = append(value, found.Hits[0].Record.Value...)
	}
	return values(value), nil
}

// ask makes a call, and decodes its answer.
func (b *browser) ask(c *cell, name string, request, answer any) error {
	body, err := b.call(c, name, request)
	if err != nil {
		return err
	}
	return json.Unmarshal(body, answer)
}

func (b *browser) search(c *cell, q logapi.Search) (found page, err error) {
	err = b.ask(c, "Search", q, &found)
	return found, err
}

// readAll returns the values that contain a text, from all pages. It returns a loss as an error, at its place.
func (b *browser) readAll(c *cell, text string) (got []string, err error) {
	for q := (logapi.Search{Stream: c.name, Text: []byte(text), Limit: 100}); ; {
		found, err := b.search(c, q)
		for _, hit := range found.Hits {
			if len(found.Losses) == 0 || hit.Record.Offset < found.Losses[0].End {
				saved, err := b.save(c, hit)
				if got = append(got, saved...); err != nil {
					return got, err
				}
			}
		}
		if len(found.Losses) > 0 {
			return got, fmt.Errorf("%s (%s)", found.Losses[0].Message, idOf(wire.CodeDataLoss))
		}
		if q.At = found.Next; err != nil || len(q.At) == 0 {
			return got, err
		}
	}
}
