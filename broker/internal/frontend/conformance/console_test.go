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
		requests: func(t *testing.T) []string { return inSource(t, "../../../console/*.go", `"(\w+)":\s+callOf\(`) },
		lacks: map[operation]string{put: notInConsole, restore: notInConsole, deleteStream: notInConsole, purge: notInConsole, erase: notInConsole,
			removeConsumer: notInConsole, consume: "the console is no member of a consumer"},
		beside: map[string]string{
			"they describe, and return no record":             "Session Pulses Examine GetCluster ListMoves ListStreams GetStream StreamForm ListConsumers GetConsumer",
			"they return figures, and no record":              "PastPulses StreamPast ConsumerPast GetClusterForecast GetAutopilot",
			"they concern clients":                            "ListClients GetClient Disconnect",
			"they are a Search that selects other records":    "ListKeys ListDeadLetters",
			"it is the method of gRPC, which is no operation": "RedriveConsumer",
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
		{route{publish, "Produce", "Produce"}, func(b *browser, c *cell) ([]string, error) {
			return failure(b.call(c, "Produce", &logv1.ProduceRequest{Message: messageOf(c.record)}))
		}},
		{route{read, "Search", "Search"}, func(b *browser, c *cell) ([]string, error) { return b.readAll(c, "") }},
		{route{read, "Search in values", "Search"}, func(b *browser, c *cell) ([]string, error) { return b.readAll(c, "the ") }},
		{route{get, "Search", "Search"}, func(b *browser, c *cell) ([]string, error) {
			found, err := b.search(c, logapi.Search{Stream: c.name, At: map[uint32]uint64{c.partition: c.offset}, Limit: 1, Whole: true})
			if len(found.Hits) == 0 || found.Hits[0].Record.Offset != c.offset {
				return nil, err
			}
			return values(found.Hits[0].Record.Value), err
		}},
		{route{newest, "GetValue", "GetValue"}, func(b *browser, c *cell) ([]string, error) {
			var got struct{ Entry struct{ Value []byte } }
			err := b.ask(c, "GetValue", &logv1.GetValueRequest{Stream: c.name, Key: []byte(key)}, &got)
			return values(got.Entry.Value), err
		}},
		{route{newest, "GetHistory", "GetHistory"}, func(b *browser, c *cell) (got []string, err error) {
			var history []struct{ Value []byte }
			err = b.ask(c, "GetHistory", &logv1.GetHistoryRequest{Stream: c.name, Key: []byte(key)}, &history)
			for _, e := range history {
				got = append(got, values(e.Value)...)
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
	r, err := http.NewRequestWithContext(c.ctx, http.MethodPost, b.base+"/console/api/"+name, bytes.NewReader(body))
	if err != nil {
		c.t.Fatal(err)
	}
	r.Header.Set("Content-Type", "application/json")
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
	Hits []struct {
		Record struct {
			Offset uint64 `json:",string"`
			Value  []byte
		}
	}
	Next   map[uint32]uint64
	Losses []logapi.Loss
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
				got = append(got, values(hit.Record.Value)...)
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
