package broker

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// browser makes requests to the console of a node.
type browser struct {
	t         *testing.T
	base      string
	transport *http.Transport
	token     string
}

func browse(t *testing.T, n *Node) *browser {
	b := &browser{t: t, base: "http://" + n.AdminAddr().String(), transport: new(http.Transport)}
	t.Cleanup(b.transport.CloseIdleConnections)
	return b
}

func (m *matrix) browse(r role) *browser {
	b := browse(m.t, m.node)
	b.base, b.transport.TLSClientConfig = "https://"+m.node.AdminAddr().String(), m.certs[r].ClientConfig("127.0.0.1", "http/1.1")
	if r == reader {
		b.token = m.token.String()
	}
	return b
}

// do makes a request. headers are pairs of names and values.
func (b *browser) do(method, path, body string, headers ...string) (status int, answer string, h http.Header) {
	b.t.Helper()
	r, err := http.NewRequestWithContext(b.t.Context(), method, b.base+path, strings.NewReader(body))
	if err != nil {
		b.t.Fatal(err)
	}
	r.Header.Set("Content-Type", "application/json")
	if b.token != "" {
		r.Header.Set("Authorization", "Bearer "+b.token)
	}
	for pair := range slices.Chunk(headers, 2) {
		r.Header.Set(pair[0], pair[1])
	}
	r.Host = r.Header.Get("Host")
	got, err := b.transport.RoundTrip(r)
	if err != nil {
		b.t.Fatal(err)
	}
	defer got.Body.Close()
	all, err := io.ReadAll(got.Body)
	if err != nil {
		b.t.Fatal(err)
	}
	return got.StatusCode, string(all), got.Header
}

// call makes a call that must end with this status, and returns the answer.
func (b *browser) call(name, request string, want int) string {
	b.t.Helper()
	status, answer, _ := b.do(http.MethodPost, "/console/api/"+name, request)
	if status != want {
		b.t.Fatalf("%s %s: %d %s; want %d", name, request, status, answer, want)
	}
	return answer
}

const publishOne = `{"message": {"subject": "orders.new", "value": "aGk="}}`

func setConsole(t *testing.T, n *Node, mode, hosts string) {
	t.Helper()
	cfg := *n.config()
	cfg.ConsoleMode, cfg.ConsoleHosts = mode, hosts
	if _, restart, err := n.Reconfigure(cfg); err != nil || len(restart) > 0 {
		t.Fatal(restart, err)
	}
}

func TestConsoleFiles(t *testing.T) {
	n := startNode(t, t.TempDir(), func(c *Config) { c.AdminAddress = "127.0.0.1:0" })
	b := browse(t, n)
	for path, kind := range map[string]string{"/console": "text/html", "/console/": "text/html", "/console/console.js": "text/javascript",
		"/console/console.css": "text/css", "/console/icon.svg": "image/svg+xml", "/console/licences.txt": "text/plain"} {
		status, body, h := b.do(http.MethodGet, path, "")
		policy := h.Get("Content-Security-Policy")
		if status != http.StatusOK || body == "" || !strings.HasPrefix(h.Get("Content-Type"), kind) || h.Get("X-Content-Type-Options") != "nosniff" ||
			!strings.HasPrefix(policy, "default-src 'none';") || !strings.Contains(policy, "frame-ancestors 'none'") || strings.Contains(policy, "unsafe") {
			t.Errorf("%s: %d %v", path, status, h)
		}
		if status, _, _ := b.do(http.MethodGet, path, "", "If-None-Match", h.Get("ETag")); status != http.StatusNotModified {
			t.Errorf("%s again: %d", path, status)
		}
	}
	for _, path := range []string{"/console/nothing", "/console/../console.go", "/console//console.js", "/console/.", "/consoles"} {
		if status, _, _ := b.do(http.MethodGet, path, ""); status != http.StatusNotFound {
			t.Errorf("%s: %d", path, status)
		}
	}
	setConsole(t, n, ConsoleOff, "")
	if status, body, _ := b.do(http.MethodGet, "/console", ""); status != http.StatusNotFound || !strings.Contains(body, "console.mode") {
		t.Errorf("off: %d %s", status, body)
	}
	b.call("Session", "{}", http.StatusNotFound)
}

// An open node refuses what a page of another site can make a browser send, and requests that it cannot read.
func TestConsoleRefuses(t *testing.T) {
	t.Parallel()
	n := startNode(t, t.TempDir())
	b := browse(t, n)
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
		if status, body, h := b.do(c.method, "/console/api/"+c.call, c.body, c.headers...); status != c.want || h.Get("Access-Control-Allow-Origin") != "" {
			t.Errorf("%s %s with %q: %d %s %v; want %d", c.method, c.call, c.headers, status, body, h, c.want)
		}
	}
	setConsole(t, n, ConsoleWrite, "first.example, broker.example")
	status, body, _ := b.do("POST", "/console/api/Produce", publishOne, "Host", "broker.example:7420", "Origin", "http://broker.example:7420")
	if status != http.StatusOK || !strings.Contains(body, `"offset":"0"`) { // no request before has stored a record
		t.Errorf("%d %s", status, body)
	}
}

// The calls of the console need the same rights as those over gRPC.
func TestMatrixOfConsole(t *testing.T) {
	t.Parallel()
	m := newMatrix(t)
	setConsole(t, m.node, ConsoleWrite, "")
	consumer := m.consumer("orders")
	browsers := make(map[role]*browser)
	for _, r := range roles {
		browsers[r] = m.browse(r)
	}
	for _, c := range []struct {
		call, request string
		allowed       []role
	}{
		{"Session", `{}`, clients},
		{"GetCluster", `{}`, clients},
		{"ListMoves", `{}`, clients},
		{"GetStream", `{"name": "orders"}`, involved},
		{"Produce", publishOne, publishers},
		{"Produce", `{"message": {"subject": "secret.plan"}}`, admins},
		{"Search", `{"stream": "orders", "limit": 1}`, subscribers},
		{"Search", `{"stream": "orders", "limit": 1, "filter": "orders.new"}`, subscribers},
		{"Search", `{"stream": "secret", "limit": 1}`, admins},
		{"GetConsumer", fmt.Sprintf(`{"consumer": %q}`, consumer), subscribers},
		{"SeekConsumer", fmt.Sprintf(`{"consumer": %q, "first": true}`, consumer), subscribers},
		{"ListConsumers", `{}`, clients},
		{"ListStreams", `{}`, clients},
		{"Pulses", `{}`, clients},
	} {
		for r, b := range browsers {
			want := []int{http.StatusForbidden, http.StatusNotFound} // a client may not learn that something exists
			switch {
			case slices.Contains(c.allowed, r):
				want = []int{http.StatusOK}
			case r == stranger || r == otherNode:
				want = []int{http.StatusUnauthorized}
			}
			status, body, _ := b.do(http.MethodPost, "/console/api/"+c.call, c.request)
			if !slices.Contains(want, status) {
				t.Errorf("%s %s by %s: %d %s", c.call, c.request, r, status, body)
			}
			if lists := c.call == "ListStreams" || c.call == "Pulses"; lists && strings.Contains(body, `"secret"`) != (r == administrator) {
				t.Errorf("%s by %s: %s", c.call, r, body)
			}
		}
	}
	if got := browsers[reader].call("Session", "{}", http.StatusOK); !strings.Contains(got, `"who":"report","method":"token","writable":true`) {
		t.Error(got)
	}
	// A browser adds the user's certificate also to the requests of another site.
	if status, _, _ := browsers[administrator].do(http.MethodPost, "/console/api/Produce", publishOne, "Sec-Fetch-Site", "cross-site"); status != http.StatusForbidden {
		t.Errorf("from another site: %d", status)
	}
}

// Without the setting the console changes nothing, whoever asks. The audit log has the refusals and the acts.
func TestConsoleIsReadOnly(t *testing.T) {
	path, ca := filepath.Join(t.TempDir(), "audit.log"), newCA(t)
	m := newMatrixOf(t, ca, startSecure(t, ca, func(c *Config) { c.AuditLog, c.Dev = path, false }))
	b, seek := m.browse(administrator), fmt.Sprintf(`{"consumer": %q, "next": true`, m.consumer("orders"))
	for call, request := range map[string]string{"Produce": publishOne, "SeekConsumer": seek + "}"} {
		if got := b.call(call, request, http.StatusForbidden); !strings.Contains(got, "read-only") {
			t.Error(got)
		}
	}
	b.call("SeekConsumer", seek+`, "validateOnly": true}`, http.StatusOK)
	setConsole(t, m.node, ConsoleWrite, "")
	if got := b.call("Produce", publishOne, http.StatusOK); !strings.Contains(got, `"offset":"0"`) {
		t.Error(got)
	}
	if got := b.call("SeekConsumer", seek+"}", http.StatusOK); !strings.Contains(got, `"skipped":"1"`) {
		t.Error(got)
	}
	m.browse(nobodyKnown).call("GetStream", `{"name": "orders"}`, http.StatusForbidden)
	stopNode(t, m.node)

	lines, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for line := range strings.Lines(string(lines)) {
		var e auditEntry
		if err := json.Unmarshal([]byte(line), &e); err != nil || !strings.HasPrefix(e.From, "127.0.0.1:") || e.Method != "certificate" {
			t.Fatal(line, err)
		}
		got = append(got, fmt.Sprint(e.Who, " ", e.Action, " ", e.Outcome))
	}
	slices.Sort(got)
	if want := []string{"admin SeekConsumer failed", "admin SeekConsumer ok", "admin SeekConsumer ok", "admin publish refused", "guest describe refused"}; !slices.Equal(got, want) {
		t.Errorf("%q", got)
	}
}

// One node answers with the counters and forecasts of all.
func TestConsolePulses(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 2)
	b := browse(t, nodes[0])
	got := ""
	defer func() { t.Log(got) }()
	until(t, "the pulses of both nodes", func() bool {
		b.do(http.MethodPost, "/console/api/Produce", publishOne) // each time, as a new leader does not count the records of the last one
		nodes[1].foretold.Store(&adminv1.Forecast{Stored: &adminv1.RateForecast{Mean: []float64{1}},
			Disk: &adminv1.DiskForecast{Stream: "orders", FullTime: after(time.Now(), time.Hour)}})
		var pulses []struct {
			Node     uint64
			Values   map[string]float64
			Streams  map[string]struct{ Published float64 }
			Forecast struct {
				Node string
				Disk struct{ Stream, FullTime string }
			}
		}
		got = b.call("Pulses", "{}", http.StatusOK)
		if err := json.Unmarshal([]byte(got), &pulses); err != nil {
			t.Fatal(err)
		}
		if len(pulses) < 2 || pulses[1].Forecast.Disk.Stream == "" { // the other node was slow, or has made a forecast of its own
			return false
		}
		first, second := pulses[0], pulses[1]
		if first.Node != 1 || second.Node != 2 || second.Forecast.Node != "2" || second.Forecast.Disk.FullTime == "" {
			t.Fatal(got)
		}
		for _, name := range []string{"published", "publishedBytes", "ackCount", "ackSum", "fsyncCount", "connections"} {
			if first.Values[name]+second.Values[name] == 0 {
				return false // a node counts some after its answer
			}
		}
		return first.Streams["orders"].Published+second.Streams["orders"].Published > 0
	})
}
