package manage_test

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// object is a request of the console.
type object = map[string]any

// ask makes a call that must end with this status, and decodes its answer.
func ask[Answer any](t *testing.T, b *Browser, name string, request any, status int) (answer Answer) {
	t.Helper()
	body, err := json.Marshal(request)
	if err == nil {
		err = json.Unmarshal([]byte(b.Call(name, string(body), status)), &answer)
	}
	if err != nil {
		t.Fatal(err)
	}
	return answer
}

type consoleHit struct {
	Record struct {
		Key, Value []byte
		Headers    []client.Header
	}
	ValueStart, ValueBytes, KeyBytes int
}

// allHits returns the hits of all pages of a search, none of which may have more than 100.
func allHits(t *testing.T, b *Browser, name string, request object) (all []consoleHit) {
	t.Helper()
	for {
		page := ask[struct {
			Hits []consoleHit
			Next map[uint32]uint64
		}](t, b, name, request, http.StatusOK)
		if len(page.Hits) > 100 {
			t.Fatalf("a page has %d hits", len(page.Hits))
		}
		if all, request["at"] = append(all, page.Hits...), page.Next; len(page.Next) == 0 {
			return all
		}
	}
}

func TestConsoleCalls(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	setConsole(t, n, env.ConsoleWrite, "")
	c, err := client.Connect(t.Context(), n.Addr().String(), client.WithCompression())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	create := func(t *testing.T, spec catalog.StreamSpec) {
		if _, err := Operator(n).CreateStream(t.Context(), spec, false); err != nil {
			t.Fatal(err)
		}
	}
	publish := func(t *testing.T, all ...client.Message) {
		for _, m := range all {
			if _, err := c.Publish(t.Context(), m); err != nil {
				t.Fatal(err)
			}
		}
	}

	t.Run("a search shows a text deep in a compressed value", func(t *testing.T) {
		create(t, catalog.StreamSpec{Name: "texts"})
		publish(t, client.Message{Subject: "texts", Value: []byte(strings.Repeat("€", 100_000) + "needle")}, client.Message{Subject: "texts", Key: []byte("needle")})
		hits := allHits(t, Browse(t, n), "Search", object{"stream": "texts", "text": []byte("needle"), "limit": 10})
		if len(hits) != 1 || string(hits[0].Record.Value) != strings.Repeat("€", 10)+"needle" || hits[0].ValueStart != 299_970 {
			t.Errorf("%+v", hits)
		}
	})

	t.Run("a large value comes in pieces", func(t *testing.T) {
		b, value := Browse(t, n), []byte(strings.Repeat("0123456789", wire.MaxBatch/10+5))
		create(t, catalog.StreamSpec{Name: "files", KeepLatest: 1, RecordLimit: wire.MaxRecord})
		publish(t, client.Message{Subject: "files", Key: []byte("k"), Value: value})
		for start, want := range map[int][]byte{0: value[:wire.MaxBatch], wire.MaxBatch: value[wire.MaxBatch:], wire.MaxRecord: nil} {
			hits := allHits(t, b, "Search", object{"stream": "files", "whole": true, "limit": 1, "at": object{"0": 0}, "valueStart": start})
			if len(hits) != 1 || !slices.Equal(hits[0].Record.Value, want) || hits[0].ValueBytes != len(value) {
				t.Errorf("the piece at %d is wrong", start)
			}
		}
		got := ask[struct {
			Entry      struct{ Value []byte }
			ValueBytes int
		}](t, b, "GetValue", object{"stream": "files", "key": []byte("k")}, http.StatusOK)
		if !slices.Equal(got.Entry.Value, value[:wire.MaxBatch]) || got.ValueBytes != len(value) {
			t.Errorf("the key has %d of %d bytes", len(got.Entry.Value), got.ValueBytes)
		}
	})

	t.Run("keys", func(t *testing.T) {
		b := Browse(t, n)
		create(t, catalog.StreamSpec{Name: "users", KeepLatest: 3, Partitions: 2})
		put := func(key, value string) client.Message {
			return client.Message{Subject: "users", Key: []byte(key), Value: []byte(value)}
		}
		want := map[string]string{"\x00\xff": "\xfe", "empty": "", "foreign": "", "user-007": "new"}
		publish(t, put("\x00\xff", "\xfe"), put("empty", ""), put("gone", "old"), put("expired", "old"), put("erased", "old"), put("user-007", strings.Repeat("x", 1000)),
			client.Message{Subject: "users", Key: []byte("expired"), Value: []byte("short"), TTL: time.Millisecond},
			client.Message{Subject: "users", Key: []byte("gone"), Headers: []client.Header{{Name: wire.DeletedHeader}}},
			client.Message{Subject: "users", Value: []byte("no key")}, client.Message{Subject: "users.other", Key: []byte("foreign")})
		for i := range 120 {
			key := fmt.Sprintf("user-%03d", i)
			want[key] = "new"
			publish(t, put(key, "new"))
		}
		erase := &adminv1.EraseRecordsRequest{Name: "users", Key: []byte("erased")}
		if err := intercept(t, n, adminv1.StreamService_EraseRecords_FullMethodName, erase, func(ctx context.Context) error {
			_, err := n.Manager.Admin.EraseRecords(ctx, erase)
			return err
		}); err != nil {
			t.Fatal(err)
		}
		Eventually(t, "the value has expired", func() bool {
			return ask[object](t, b, "GetValue", object{"stream": "users", "key": []byte("expired")}, http.StatusOK)["entry"] == nil
		})
		list := func(request object) map[string]string {
			request["store"] = "users"
			got, hits := make(map[string]string), allHits(t, b, "ListKeys", request)
			for _, h := range hits {
				got[string(h.Record.Key)] = string(h.Record.Value)
			}
			if len(got) != len(hits) {
				t.Errorf("%d hits have %d keys", len(hits), len(got))
			}
			return got
		}
		if got := list(object{}); !maps.Equal(got, want) {
			t.Errorf("%q", got)
		}
		if got := list(object{"prefix": []byte("user-11")}); len(got) != 10 {
			t.Errorf("with a prefix: %q", got)
		}
		want["gone"] = ""
		if got := list(object{"deleted": true}); !maps.Equal(got, want) {
			t.Errorf("with deleted keys: %q", got)
		}
		for key, want := range map[string]string{"user-007": "[{false 1000 256} {false 3 3}]", "gone": "[{false 3 3} {true 0 0}]", "expired": "[]", "erased": "[]"} {
			var got []string
			for _, e := range ask[[]struct {
				Deleted    bool
				ValueBytes int
				Value      []byte
			}](t, b, "GetHistory", object{"stream": "users", "key": []byte(key)}, http.StatusOK) {
				got = append(got, fmt.Sprintf("{%t %d %d}", e.Deleted, e.ValueBytes, len(e.Value)))
			}
			if fmt.Sprint(got) != want {
				t.Errorf("the history of %s is %s, want %s", key, got, want)
			}
		}
		create(t, catalog.StreamSpec{Name: "plain"})
		publish(t, client.Message{Subject: "plain"})
		if got := b.Call("ListKeys", `{"store": "plain"}`, http.StatusConflict); !strings.Contains(got, "keeps all records") {
			t.Error(got)
		}
	})

	t.Run("dead letters", func(t *testing.T) {
		b := Browse(t, n)
		b.Call("ListDeadLetters", `{"queue": "workers", "subject": "dead.jobs"}`, http.StatusNotFound)
		create(t, catalog.StreamSpec{Name: "jobs"})
		create(t, catalog.StreamSpec{Name: "dead", Partitions: 2})
		publish(t, client.Message{Subject: "jobs.new", Value: []byte("one")}, client.Message{Subject: "jobs.new", Value: make([]byte, wire.MaxBatch-100)})
		for _, name := range []string{"others", "workers"} { // they share the subject of their letters
			q, err := c.Queue(t.Context(), name, "jobs.>", client.DeadLetter("dead.jobs"))
			if err != nil {
				t.Fatal(err)
			}
			for range 2 {
				got, err := q.Fetch(t.Context(), 1, Patience)
				if err != nil || len(got) != 1 {
					t.Fatal(got, err)
				}
				got[0].Reject("too hard for " + name)
			}
			if err := q.Close(); err != nil {
				t.Fatal(err)
			}
		}
		waiting := func() string {
			return b.Call("RedriveConsumer", `{"consumer": "workers", "validateOnly": true}`, http.StatusOK)
		}
		Eventually(t, "both letters wait", func() bool { return strings.Contains(waiting(), `"count":"2"`) })
		var got []string
		for _, h := range allHits(t, b, "ListDeadLetters", object{"queue": "workers", "subject": "dead.jobs"}) {
			var said []string
			for _, header := range h.Record.Headers {
				said = append(said, string(header.Value))
			}
			got = append(got, strings.Join(said, ","))
		}
		if slices.Sort(got); !slices.Equal(got, []string{"jobs,0,0,jobs.new,1,too hard for workers", "jobs,0,1,jobs.new,1,too hard for workers"}) {
			t.Errorf("%q", got)
		}
		if got := b.Call("RedriveConsumer", `{"consumer": "workers", "count": 1}`, http.StatusOK); !strings.Contains(got, `"published":1`) || !strings.Contains(waiting(), `"count":"1"`) {
			t.Error(got, waiting())
		}
	})

	t.Run("the form of a stream", func(t *testing.T) {
		b := Browse(t, n)
		type form struct {
			Name, Etag string
			Settings   map[string]string
		}
		type parsed struct {
			Request object
			Fields  map[string]string
		}
		request := func(etag string, settings map[string]string) object {
			return ask[parsed](t, b, "ParseStream", form{"shop", etag, settings}, http.StatusOK).Request
		}
		saved := func() form { return ask[form](t, b, "StreamForm", object{"name": "shop"}, http.StatusOK) }
		settings := map[string]string{"subjects": "shop.> returns.>", "partitions": "1", "replicas": "1", "keepLatest": "", "maxAge": "7d", "maxBytes": "10GiB", "maxRecords": "",
			"maxRecordBytes": "2MiB"}
		ask[object](t, b, "CreateStream", request("", map[string]string{"subjects": " shop.>  returns.>", "maxAge": "1 week", "maxBytes": "10 GiB",
			"maxRecordBytes": "2 MiB"}), http.StatusOK)
		first := saved()
		if !maps.Equal(first.Settings, settings) {
			t.Errorf("%q", first.Settings)
		}
		publish(t, slices.Repeat([]client.Message{{Subject: "shop.new"}}, 5)...)

		for _, c := range []struct{ field, text, warning string }{
			{"maxRecords", "2", "delete about 3 of 5 records"}, {"maxRecords", "5", ""}, {"maxAge", "none", ""}, {"maxAge", "1d", ""},
			{"subjects", "shop.>", "stops capturing returns.>"}, {"subjects", "shop.> returns.> more", ""}, {"partitions", "2", "A key can belong to another partition"},
		} {
			preview := request(first.Etag, map[string]string{c.field: c.text})
			preview["validateOnly"] = true
			if got := ask[struct{ Warning string }](t, b, "UpdateStream", preview, http.StatusOK).Warning; !strings.Contains(got, c.warning) || (got == "") != (c.warning == "") {
				t.Errorf("%s %s warns %q, want %q", c.field, c.text, got, c.warning)
			}
		}

		// The previews have not changed the etag. An edit leaves the other settings alone, and a form from before it is refused.
		ask[object](t, b, "UpdateStream", request(first.Etag, map[string]string{"maxAge": "", "maxRecords": "1e6"}), http.StatusOK)
		late := ask[struct{ Reason string }](t, b, "UpdateStream", request(first.Etag, map[string]string{"maxBytes": "1KiB"}), http.StatusConflict)
		if settings["maxAge"], settings["maxRecords"] = "", "1000000"; late.Reason != "ETAG_MISMATCH" || !maps.Equal(saved().Settings, settings) {
			t.Errorf("%s: %q", late.Reason, saved().Settings)
		}

		wrong := map[string]string{"subjects": "a..b", "partitions": "0", "replicas": "many", "keepLatest": "65", "maxAge": "-1h", "maxBytes": "1 truck", "maxRecords": "1.5",
			"maxRecordBytes": "17MiB"}
		if got := ask[parsed](t, b, "ParseStream", form{"a b", "", wrong}, http.StatusOK); got.Request != nil || len(got.Fields) != len(wrong)+1 {
			t.Errorf("%+v", got)
		}
		for _, bad := range []form{{"shop", first.Etag, nil}, {"shop", "", map[string]string{"colour": "red"}}} {
			ask[object](t, b, "ParseStream", bad, http.StatusBadRequest)
		}
		if got := ask[struct{ Field string }](t, b, "UpdateStream", request(saved().Etag, map[string]string{"maxAge": "1us"}), http.StatusBadRequest); got.Field != "stream.retention.max_age" {
			t.Errorf("%+v", got)
		}
	})
}
