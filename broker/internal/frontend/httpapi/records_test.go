package httpapi_test

import (
	"encoding/binary"
	"fmt"
	"io"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"unicode/utf16"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
)

func TestOneNode(t *testing.T) {
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.Dev, c.HotMemory = false, 1 }) // readers meet the disk, and its gaps
	for name, test := range map[string]func(*testing.T, *node.Node, *user){"publish": testPublish, "refusals": testRefusals, "lines": testLines,
		"plain events": testPlainEvents, "bad lines": testBadLines, "range": testRange, "range of a stream made anew": testRangeMadeAnew, "keys": testKeys, "race for a key": testRace, "sites": testSites,
		"gaps in events": testGaps, "stream made anew": testMadeAnew, "slow reader": testSlowReader} {
		t.Run(name, func(t *testing.T) { test(t, n, visit(t, n)) })
	}
	Eventually(t, "the requests have given their memory back", func() bool { return n.Memory.Transit.Used() == 0 })
}

const traceparent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"

func testPublish(t *testing.T, n *node.Node, u *user) {
	CreateOn(t, n, catalog.StreamSpec{Name: "pub"})
	u.do(200, "POST /v1/publish/pub.a", "one espresso").has(`"stream":"pub","partition":0,"offset":0`, `"quorum":1`)
	const full = "POST /v1/publish/pub.a?key=%ff&id=7&ttl=1d&delay=10m&header=a=b=c&header=a="
	u.do(200, full, "\xff\r\n", "traceparent", traceparent, "tracestate", "a=1", "tracestate", "b=2")
	u.do(200, full, "again").has(`"offset":1`, `"duplicate":true`)
	u.do(200, "POST /v1/publish/pub.a", "", "tracestate", "alone=1")
	all := u.do(200, "GET /v1/records/pub/0", "").values("one espresso", "/w0K", "").has(`"key_base64":"/w=="`, `"encoding":"base64"`,
		`[{"name":"a","value":"b=c"},{"name":"a","value":""},{"name":"traceparent","value":"`+traceparent+`"},{"name":"tracestate","value":"a=1,b=2"}`,
		`{"name":"Tidewire-Delay","value":"600000"}`, `{"name":"Tidewire-TTL","value":"86400000"}`)
	if strings.Contains(all.body, "alone") {
		t.Errorf("a record has a state without a parent: %s", all.body)
	}

	// What a read gives, a publish takes.
	CreateOn(t, n, catalog.StreamSpec{Name: "copy"})
	u.do(200, "POST /v1/publish?subject=copy.a", all.body).has(`"records":3`)
	if got := u.do(200, "GET /v1/records/copy/0", "").body; strings.ReplaceAll(got, `"copy`, `"pub`) != all.body {
		t.Errorf("the copy is\n%s\nof\n%s", got, all.body)
	}
}

func testRefusals(t *testing.T, n *node.Node, u *user) {
	CreateOn(t, n, catalog.StreamSpec{Name: "no"})
	for _, x := range []struct {
		status        int
		request, says string
	}{
		{400, "POST /v1/publish/no.*", "BAD_NAME"},
		{400, "POST /v1/publish/", "BAD_NAME"},
		{400, "POST /v1/publish/no.%ff", "not UTF-8"},
		{400, "POST /v1/publish/no?kye=1", `no parameter \"kye\": it has key`},
		{400, "POST /v1/publish/no?key=1&key=2", "more than once"},
		{400, "POST /v1/publish/no?key=100%", "%25"},
		{400, "POST /v1/publish/no?ttl=10", "has no unit"},
		{400, "POST /v1/publish/no?delay=-1s", "at least 1 ms"},
		{400, "POST /v1/publish/no?header=a", "NAME=VALUE"},
		{400, "POST /v1/publish/no?access_token=a", "no parameter"},
		{405, "GET /v1/publish/no", "only POST"},
		{404, "GET /v1", "openapi.json"},
		{404, "GET /v1/records/no", "no such route"},
		{404, "GET /v1/records/none/0", "UNKNOWN_STREAM"},
		{404, "GET /v1/records/no/1", "UNKNOWN_PART"},
		{400, "GET /v1/records/no/x", "not a number"},
		{400, "GET /v1/records/no/0?from=yesterday", "is not first"},
		{400, "GET /v1/records/no/0?wait=1h", "30s"},
		{400, "GET /v1/records/no/0?limit=0", "at least 1"},
		{416, "GET /v1/records/no/0?from=9", `"next_offset":0`},
		{400, "GET /v1/events/no..", "BAD_NAME"},
		{400, "GET /v1/events/no?last_event_id=7", "not one that a node has sent"},
		{400, "GET /v1/events/no?keepalive=1ms", "at least 100 ms"},
		{409, "GET /v1/kv/no/key", "UNSUPPORTED"},
		{400, "GET /v1/kv/no/", "is empty"},
	} {
		u.do(x.status, x.request, "").has(x.says)
	}
	u.do(413, "POST /v1/publish/no", strings.Repeat("x", 1<<20)).has("TOO_LARGE")
	u.do(413, "POST /v1/publish", strings.Repeat("x", 24<<20+1), "Expect", "100-continue").has("several requests")
	u.finish(413, u.send("POST /v1/publish/no", io.MultiReader(strings.NewReader(strings.Repeat("x", 1<<20+1))))) // of unknown length
	u.do(415, "POST /v1/publish/no", "x", "Content-Encoding", "gzip")
	u.do(200, "GET /v1/records/no/0", "").values()
	u.do(200, "GET /v1/openapi.json", "").has(`"openapi": "3.1.0"`)
}

func inUTF16(text string) string {
	var b []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		b = binary.LittleEndian.AppendUint16(b, unit)
	}
	return string(b)
}

func testLines(t *testing.T, n *node.Node, u *user) {
	CreateOn(t, n, catalog.StreamSpec{Name: "lines"})
	const text = `{"subject":"lines.a","value":"é"}` + "\r\n \r\n" + `{"subject":"lines.b","value":"2"}`
	for i, body := range []string{text, "\ufeff" + text + "\n\n", inUTF16("\ufeff" + text)} {
		u.do(200, "POST /v1/publish", body, "traceparent", traceparent).has(`{"records":2,"duplicates":0}`)
		u.do(200, fmt.Sprint("GET /v1/records/lines/0?from=", 2*i), "").values("é", "2").has(traceparent)
	}
	u.do(200, "POST /v1/publish", "").has(`"records":0`)
	many := strings.Repeat(`{"value":"v"}`+"\n", 3000)
	u.do(200, "POST /v1/publish?subject=lines&id=a", many[:len(many)/3]).has(`{"records":1000,"duplicates":0}`)
	u.do(200, "POST /v1/publish?subject=lines&id=a", many).has(`{"records":3000,"duplicates":1000}`)
}

func testPlainEvents(t *testing.T, n *node.Node, u *user) {
	CreateOn(t, n, catalog.StreamSpec{Name: "clicks"})
	events := inUTF16("\ufeff{\"user\": 1.0}\r\n\r\n[2]\r\n")
	u.do(400, "POST /v1/publish?subject=clicks", events).has("events=true")
	u.do(400, "POST /v1/publish?events=true", events).has("give the parameter subject")
	u.do(400, "POST /v1/publish?events=true&subject=clicks", "1\n{").has("line 2 is not one JSON value")
	u.do(200, "POST /v1/publish?events=true&subject=clicks", events)
	u.do(200, "POST /v1/publish?subject=clicks&id=run", "{\"id\":7,\"value\":3}\n{\"id\":7,\"value\":4}").has(`"duplicates":1`)
	u.do(200, "GET /v1/records/clicks/0", "").values(`{"user": 1.0}`, "[2]", "3")
}

func testBadLines(t *testing.T, n *node.Node, u *user) {
	CreateOn(t, n, catalog.StreamSpec{Name: "bad"})
	const good = `{"subject":"bad","value":"good"}` + "\n"
	for body, says := range map[string]string{
		good + `{"subject":"bad","value":"v","kye":"k"}`: `line 2 is not a record as ` + "`tidewire sub --json`" + ` prints it: unknown field \"kye\"`,
		good + "\n" + `{"subject":"bad","value":null}`:   `"line":3`,
		good + `{"value":"v"}`:                           "subject",
		strings.Repeat(strings.TrimSpace(good), 2):       "--data-binary",
		inUTF16(good):                "byte-order mark",
		inUTF16("\ufeff"+good) + "x": `"line":2`,
	} {
		u.do(400, "POST /v1/publish", body).has(says)
	}
	u.do(200, "GET /v1/records/bad/0", "").values()
	large := `{"subject":"bad","value":"` + strings.Repeat("x", 1<<20) + `"}` + "\n"
	u.do(413, "POST /v1/publish", good+"\n"+good+large+good).has("TOO_LARGE", `"line":4,"lines":{"stored":[[1,3]],"unknown":[]}`)
	u.do(200, "GET /v1/records/bad/0", "").values("good", "good")
	late := `{"subject":"bad","value":"","headers":[{"name":"Tidewire-Delay","value":"soon"}]}` + "\n" // the leader refuses it, after the server has refused the next
	u.do(400, "POST /v1/publish", late+large).has(`"line":1,"lines":{"stored":[],"unknown":[]}`)
}

// The link of an answer without records names the stream too, and no offset of a later stream with that name passes for one of the first.
func testRangeMadeAnew(t *testing.T, n *node.Node, u *user) {
	CreateOn(t, n, catalog.StreamSpec{Name: "twice"})
	u.publish("twice", "1", "2")
	next := u.do(200, "GET /v1/records/twice/0?from=next", "").values().next()
	Administer(t, n).Delete("twice")
	CreateOn(t, n, catalog.StreamSpec{Name: "twice"})
	for range 4 {
		u.do(404, next, "").has("another stream has its name")
		u.publish("twice", "new")
	}
}

func (u *user) publish(subject string, values ...string) {
	u.t.Helper()
	for _, v := range values {
		u.do(200, "POST /v1/publish/"+subject+"?key="+url.QueryEscape(v), v)
	}
}

// expire deletes the records below an offset, as retention does.
func (u *user) expire(n *node.Node, st *catalog.Stream, offset uint64) {
	DeleteBelow(u.t, n, st.ID, offset)
	Eventually(u.t, "the log has given up the records", func() bool { return uint64(ReplicaOn(u.t, n, st).Raft.Log().Bounds().Start) == offset })
}

func testRange(t *testing.T, n *node.Node, u *user) {
	st := CreateOn(t, n, catalog.StreamSpec{Name: "range"})
	u.publish("range", "0", "1", "2", "3", "4")
	page := u.do(200, "GET /v1/records/range/0?from=1&to=4&limit=2&linearizable", "").values("1", "2")
	if h := page.header; h.Get("Tidewire-Next-Offset") != "3" || h.Get("Tidewire-High-Watermark") != "5" {
		t.Errorf("the header is %v", h)
	}
	if link := u.do(200, page.next(), "").values("3").header.Get("Link"); link != "" {
		t.Errorf("the range has ended, and continues at %s", link)
	}
	u.do(200, "GET /v1/records/range/0?from=last", "").values("4")
	u.do(200, "GET /v1/records/range/0?from=1h&limit=1", "").values("0")
	u.do(200, "GET /v1/records/range/0?from=2020-01-01T00:00:00+01:00&limit=1", "").values("0")
	u.do(200, "GET /v1/records/range/0?from=5&wait=1ms", "").values()
	u.expire(n, st, 4)
	u.do(416, page.next(), "").has("OFFSET_RANGE", `"next_offset":4`)
	Administer(t, n).Delete("range")
	CreateOn(t, n, catalog.StreamSpec{Name: "range"})
	u.publish("range", "a", "b", "c", "d")
	u.do(404, page.next(), "").has("another stream has its name")
}

func testKeys(t *testing.T, n *node.Node, u *user) {
	CreateOn(t, n, catalog.StreamSpec{Name: "kv", KeepLatest: 1})
	keys := []string{"a", "a/b", "a//b/", "../a", "%ff%00%0a%3F%25", "a+b%20c"}
	for _, key := range keys {
		u.do(200, "PUT /v1/kv/kv/"+key, "<script>"+key, "If-None-Match", "*")
	}
	for _, key := range keys {
		if got := u.do(200, "GET /v1/kv/kv/"+key, ""); got.body != "<script>"+key || got.header.Get("Content-Disposition") != "attachment" ||
			got.header.Get("X-Content-Type-Options") != "nosniff" {
			t.Errorf("%s has %q, with %v", key, got.body, got.header)
		}
	}
	u.do(200, "GET /v1/kv/kv/a%2Fb", "").has("a/b")

	const k = " /v1/kv/kv/k"
	u.do(404, "GET"+k, "").has("UNKNOWN_KEY")
	u.do(412, "PUT"+k, "0", "If-Match", "*").has("KEY_CHANGED")
	old := u.do(200, "PUT"+k, "1").header.Get("ETag")
	u.do(412, "PUT"+k, "2", "If-None-Match", "*")
	u.do(304, "GET"+k, "", "If-None-Match", `"other", W/`+old)
	u.do(412, "PUT"+k, "2", "If-Match", "W/"+old)
	u.do(400, "PUT"+k, "2", "If-Match", strings.Trim(old, `"`)).has("with its quotes")
	u.do(400, "DELETE"+k, "", "If-Match", "")
	etag := u.do(200, "PUT"+k, "", "If-Match", `"other", `+old).header.Get("ETag")
	if got := u.do(200, "HEAD"+k, "", "If-None-Match", old).header.Get("ETag"); got != etag || got == old {
		t.Errorf("the ETags are %s, %s and %s", old, etag, got)
	}
	u.do(412, "GET"+k, "", "If-Match", old)
	u.do(412, "PUT"+k, "3", "If-Match", old)
	u.do(412, "DELETE"+k, "", "If-Match", old)
	u.do(204, "DELETE"+k, "", "If-Match", etag)
	u.do(412, "DELETE"+k, "", "If-Match", etag)
	u.do(204, "DELETE"+k, "")
	u.do(200, "PUT"+k+"?ttl=1ms", "4", "If-None-Match", "*")
	Eventually(t, "the value has expired", func() bool { return u.send("HEAD"+k, nil).StatusCode == 404 })

	// The first key of a new store has the same revision again.
	old = u.do(200, "GET /v1/kv/kv/a", "").header.Get("ETag")
	Administer(t, n).Delete("kv")
	CreateOn(t, n, catalog.StreamSpec{Name: "kv", KeepLatest: 1})
	u.do(404, "GET /v1/kv/kv/a", "")
	u.do(200, "PUT /v1/kv/kv/a", "new").has(`"revision":0`)
	u.do(412, "PUT /v1/kv/kv/a", "lost", "If-Match", old)
}

// Of the clients that have read the same value, one changes or deletes it.
func testRace(t *testing.T, n *node.Node, u *user) {
	CreateOn(t, n, catalog.StreamSpec{Name: "once", KeepLatest: 1})
	for range 10 {
		etag := u.do(200, "PUT /v1/kv/once/k", "v").header.Get("ETag")
		var all sync.WaitGroup
		var refused atomic.Int32
		for _, method := range []string{"PUT", "DELETE", "PUT", "DELETE"} {
			all.Go(func() {
				if u.send(method+" /v1/kv/once/k", nil, "If-Match", etag).StatusCode == 412 {
					refused.Add(1)
				}
			})
		}
		if all.Wait(); refused.Load() != 3 {
			t.Fatalf("%d of 4 are refused", refused.Load())
		}
	}
}
