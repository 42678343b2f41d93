package manage_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

const publishOne = `{"message": {"subject": "orders.new", "value": "aGk="}}`

func setConsole(t *testing.T, n *node.Node, mode, hosts string) {
	t.Helper()
	cfg := *n.Config()
	cfg.ConsoleMode, cfg.ConsoleHosts = mode, hosts
	if _, restart, err := n.Reconfigure(cfg); err != nil || len(restart) > 0 {
		t.Fatal(restart, err)
	}
}

func TestConsoleFiles(t *testing.T) {
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.AdminAddress = "127.0.0.1:0" })
	b := Browse(t, n)
	for path, kind := range map[string]string{"/console": "text/html", "/console/": "text/html", "/console/console.js": "text/javascript",
		"/console/console.css": "text/css", "/console/icon.svg": "image/svg+xml", "/console/licences.txt": "text/plain"} {
		status, body, h := b.Do(http.MethodGet, path, "")
		policy := h.Get("Content-Security-Policy")
		if status != http.StatusOK || body == "" || !strings.HasPrefix(h.Get("Content-Type"), kind) || h.Get("X-Content-Type-Options") != "nosniff" ||
			!strings.HasPrefix(policy, "default-src 'none';") || !strings.Contains(policy, "frame-ancestors 'none'") || strings.Contains(policy, "unsafe") {
			t.Errorf("%s: %d %v", path, status, h)
		}
		if status, _, _ := b.Do(http.MethodGet, path, "", "If-None-Match", h.Get("ETag")); status != http.StatusNotModified {
			t.Errorf("%s again: %d", path, status)
		}
	}
	for _, path := range []string{"/console/nothing", "/console/../console.go", "/console//console.js", "/console/.", "/consoles"} {
		if status, _, _ := b.Do(http.MethodGet, path, ""); status != http.StatusNotFound {
			t.Errorf("%s: %d", path, status)
		}
	}
	setConsole(t, n, env.ConsoleOff, "")
	if status, body, _ := b.Do(http.MethodGet, "/console", ""); status != http.StatusNotFound || !strings.Contains(body, "console.mode") {
		t.Errorf("off: %d %s", status, body)
	}
	b.Call("Session", "{}", http.StatusNotFound)
}

// An open node refuses what a page of another site can make a browser send, and requests that it cannot read.
func TestConsoleRefuses(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	b := Browse(t, n)
	for _, c := range []struct {
		method, call, body string
		headers            []string
		want               int
	}{
		{"POST", "Produce", publishOne, []string{"Sec-Fetch-Site", "cross-site"}, http.StatusForbidden},
		{"POST", "Produce", publishOne, []string{"Sec-Fetch-Site", "same-site"}, http.StatusForbidden},
		{"POST", "Produce", publishOne, []string{"Origin", "http://other.example"}, http.StatusForbidden},
		{"POST", "Produce", publishOne, []string{"Origin", "null"}, http.StatusForbidden},
		{"POST", "Produce", publishOne, []string{"Content-Type", "text/plain; application/json"}, http.StatusUnsupportedMediaType},
		{"POST", "Produce", publishOne, []string{"Host", "other.example", "Origin", "http://other.example", "Sec-Fetch-Site", "same-origin"}, http.StatusMisdirectedRequest},
		{"GET", "Produce", publishOne, nil, http.StatusMethodNotAllowed},
		{"OPTIONS", "Produce", "", []string{"Origin", "http://other.example", "Access-Control-Request-Method", "POST"}, http.StatusMethodNotAllowed},
		{"POST", "Produce", `{"message": 7}`, nil, http.StatusBadRequest},
		{"POST", "Produce", `{}`, nil, http.StatusBadRequest},
		{"POST", "Produce", publishOne + strings.Repeat(" ", 2<<20), nil, http.StatusRequestEntityTooLarge},
		{"POST", "Search", `null`, nil, http.StatusBadRequest},
		{"POST", "PurgeStream", `{"name": "orders"}`, nil, http.StatusNotFound},
	} {
		if status, body, h := b.Do(c.method, "/console/api/"+c.call, c.body, c.headers...); status != c.want || h.Get("Access-Control-Allow-Origin") != "" {
			t.Errorf("%s %s with %q: %d %s %v; want %d", c.method, c.call, c.headers, status, body, h, c.want)
		}
	}
	setConsole(t, n, env.ConsoleWrite, "first.example, broker.example")
	status, body, _ := b.Do("POST", "/console/api/Produce", publishOne, "Host", "broker.example:7420", "Origin", "http://broker.example:7420")
	if status != http.StatusOK || !strings.Contains(body, `"offset":"0"`) { // no request before has stored a record
		t.Errorf("%d %s", status, body)
	}
}

// The calls of the console need the same rights as those over gRPC.
func TestMatrixOfConsole(t *testing.T) {
	t.Parallel()
	m := NewMatrix(t)
	setConsole(t, m.Node, env.ConsoleWrite, "")
	consumer := m.Consumer("orders")
	CreateOn(t, m.Node, catalog.StreamSpec{Name: "made.users", Subjects: []string{"made.users"}, KeepLatest: 1})
	m.Browse(Administrator).Call("Produce", `{"message": {"subject": "made.users", "key": "aw==", "value": "dg=="}}`, http.StatusOK)
	queue := wire.ConsumerConfig{Kind: wire.KindQueue, Filters: []string{"orders.>"}, DeadLetter: "orders.dead"}
	if err := consume.Of(ReplicaOn(t, m.Node, m.Node.Catalog.State().Stream("orders"))).Command(func(c *consumers.Commands) { c.Configure("workers", 0, &queue) }); err != nil {
		t.Fatal(err)
	}
	m.Node.Manager.NoteHistory()
	browsers := make(map[Role]*Browser)
	for _, r := range Roles {
		browsers[r] = m.Browse(r)
	}
	for _, c := range []struct {
		call, request string
		allowed       []Role
	}{
		{"Session", `{}`, Clients},
		{"GetCluster", `{}`, Clients},
		{"ListMoves", `{}`, Clients},
		{"GetClusterForecast", `{}`, Clients},
		{"GetAutopilot", `{}`, Clients},
		{"GetStream", `{"name": "orders"}`, Involved},
		{"StreamPast", `{"name": "orders"}`, Involved},
		{"StreamPast", `{"name": "secret"}`, Admins},
		{"ConsumerPast", fmt.Sprintf(`{"consumer": %q}`, consumer), Subscribers},
		{"PastPulses", `{}`, Clients},
		{"Produce", publishOne, Publishers},
		{"Produce", `{"message": {"subject": "secret.plan"}}`, Admins},
		{"CheckUpload", `{"subject": "orders.new", "valueBytes": 1}`, Publishers},
		{"CheckUpload", `{"subject": "secret.plan", "valueBytes": 1}`, Admins},
		{"Search", `{"stream": "orders", "limit": 1}`, Subscribers},
		{"Search", `{"stream": "orders", "limit": 1, "filter": "orders.new"}`, Subscribers},
		{"Search", `{"stream": "secret", "limit": 1}`, Admins},
		{"Search", `{"stream": "secret", "limit": 1, "text": "eA=="}`, Admins},
		{"ListDeadLetters", `{"queue": "workers", "subject": "orders.new"}`, Subscribers},
		{"ListDeadLetters", `{"queue": "workers", "subject": "secret.plan"}`, Admins},
		{"RedriveConsumer", `{"consumer": "workers"}`, Admins}, // it needs the rights to read and to publish
		{"ListFailedJobs", `{"consumer": "workers"}`, Subscribers},
		{"ListKeys", `{"store": "made.users"}`, Subscribers},
		{"GetValue", `{"stream": "made.users", "key": "aw=="}`, Subscribers},
		{"GetHistory", `{"stream": "made.users", "key": "aw=="}`, Subscribers},
		{"StreamForm", `{"name": "orders"}`, Involved},
		{"StreamForm", `{"name": "secret"}`, Admins},
		{"ParseStream", `{"name": "any"}`, Clients},
		{"CreateStream", `{"stream": {"name": "made.new"}, "validateOnly": true}`, Creators},
		{"CreateStream", `{"stream": {"name": "other"}}`, Admins},
		{"UpdateStream", `{"stream": {"name": "secret", "retention": {"maxRecords": 1}}, "updateMask": "retention.maxRecords", "validateOnly": true}`, Admins},
		{"UpdateStream", `{"stream": {"name": "secret", "retention": {"maxRecords": 9}}}`, Admins},
		{"GetConsumer", fmt.Sprintf(`{"consumer": %q}`, consumer), Subscribers},
		{"SeekConsumer", fmt.Sprintf(`{"consumer": %q, "first": true}`, consumer), Subscribers},
		{"ListConsumers", `{}`, Clients},
		{"ListStreams", `{}`, Clients},
		{"Pulses", `{}`, Clients},
	} {
		for r, b := range browsers {
			want := []int{http.StatusForbidden, http.StatusNotFound} // a client may not learn that something exists
			switch {
			case slices.Contains(c.allowed, r):
				want = []int{http.StatusOK}
			case r == Stranger || r == OtherNode:
				want = []int{http.StatusUnauthorized}
			}
			status, body, _ := b.Do(http.MethodPost, "/console/api/"+c.call, c.request)
			if !slices.Contains(want, status) {
				t.Errorf("%s %s by %s: %d %s", c.call, c.request, r, status, body)
			}
			if lists := c.call == "ListStreams" || c.call == "Pulses"; lists && strings.Contains(body, `"secret"`) != (r == Administrator) {
				t.Errorf("%s by %s: %s", c.call, r, body)
			}
			if c.call == "PastPulses" && strings.Contains(body, "secret") {
				t.Errorf("%s by %s: %s", c.call, r, body)
			}
		}
	}
	if got := browsers[Reader].Call("Session", "{}", http.StatusOK); !strings.Contains(got, `"who":"report","method":"token","writable":true`) {
		t.Error(got)
	}
	// A browser adds the user's certificate also to the requests of another site.
	if status, _, _ := browsers[Administrator].Do(http.MethodPost, "/console/api/Produce", publishOne, "Sec-Fetch-Site", "cross-site"); status != http.StatusForbidden {
		t.Errorf("from another site: %d", status)
	}
}

// Without the setting the console changes nothing, whoever asks. The audit log has the refusals and the acts.
func TestConsoleIsReadOnly(t *testing.T) {
	path, ca := filepath.Join(t.TempDir(), "audit.log"), NewCA(t)
	m := NewMatrixOf(t, ca, StartSecure(t, ca, func(c *env.Config) { c.AuditLog, c.Dev = path, false }))
	b, seek := m.Browse(Administrator), fmt.Sprintf(`{"consumer": %q, "next": true`, m.Consumer("orders"))
	create, update := `{"stream": {"name": "new"}`, `{"stream": {"name": "orders", "retention": {"maxRecords": 9}}`
	for call, request := range map[string]string{"Produce": publishOne, "SeekConsumer": seek + "}", "CreateStream": create + "}", "UpdateStream": update + "}",
		"RedriveConsumer": `{"consumer": "workers"}`} {
		if got := b.Call(call, request, http.StatusForbidden); !strings.Contains(got, "read-only") {
			t.Error(got)
		}
	}
	b.Call("SeekConsumer", seek+`, "validateOnly": true}`, http.StatusOK)
	b.Call("CreateStream", create+`, "validateOnly": true}`, http.StatusOK)
	b.Call("UpdateStream", update+`, "validateOnly": true}`, http.StatusOK)
	if state := m.Node.Catalog.State(); state.Stream("new") != nil || state.Stream("orders").Retention.MaxRecords != 0 {
		t.Error("a read-only console has changed the streams")
	}
	setConsole(t, m.Node, env.ConsoleWrite, "")
	if got := b.Call("Produce", publishOne, http.StatusOK); !strings.Contains(got, `"offset":"0"`) {
		t.Error(got)
	}
	if got := b.Call("SeekConsumer", seek+"}", http.StatusOK); !strings.Contains(got, `"skipped":"1"`) {
		t.Error(got)
	}
	m.Browse(NobodyKnown).Call("GetStream", `{"name": "orders"}`, http.StatusForbidden)
	StopNode(t, m.Node)

	lines, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for line := range strings.Lines(string(lines)) {
		var e access.AuditEntry
		if err := json.Unmarshal([]byte(line), &e); err != nil || !strings.HasPrefix(e.From, "127.0.0.1:") || e.Method != "certificate" {
			t.Fatal(line, err)
		}
		got = append(got, fmt.Sprint(e.Who, " ", e.Action, " ", e.Outcome))
	}
	slices.Sort(got)
	if want := []string{"admin CreateStream ok", "admin SeekConsumer ok", "admin SeekConsumer ok", "admin UpdateStream ok", "admin change-consumer refused",
		"admin change-consumer refused", "admin create-stream refused", "admin publish refused", "admin update-stream refused", "guest describe refused"}; !slices.Equal(got, want) {
		t.Errorf("%q", got)
	}
}
