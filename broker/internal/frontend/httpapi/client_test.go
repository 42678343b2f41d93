package httpapi_test

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
)

func TestMain(m *testing.M) { Main(m) }

// user makes requests to one node.
type user struct {
	t         *testing.T
	base      string
	transport *http.Transport
	ctx       context.Context // of the requests; nil: each must end soon
}

func visit(t *testing.T, n *node.Node) *user {
	u := &user{t, "http://" + n.Addr().String(), &http.Transport{ExpectContinueTimeout: Patience}, nil}
	t.Cleanup(u.transport.CloseIdleConnections)
	return u
}

// visitSecure starts a node with certificates.
func visitSecure(t *testing.T, change func(*env.Config)) (*node.Node, *user) {
	ca := NewCA(t)
	n := StartSecure(t, ca, change, func(c *env.Config) {
		c.Certs = ca.Node("node", func(c *x509.Certificate) { c.IPAddresses = []net.IP{net.IPv4(127, 0, 0, 1)} })
	})
	u, roots := visit(t, n), x509.NewCertPool()
	roots.AppendCertsFromPEM(ca.PEM())
	u.base, u.transport.TLSClientConfig = "https://"+n.Addr().String(), &tls.Config{RootCAs: roots}
	u.transport.ForceAttemptHTTP2 = true // as curl and browsers
	return n, u
}

// team creates a stream, and returns the headers of a client that may use it.
func team(t *testing.T, n *node.Node, spec catalog.StreamSpec) []string {
	CreateOn(t, n, spec)
	for _, subject := range []string{spec.Name, spec.Name + ".>"} {
		AddRules(t, n, Allow(Role(spec.Name), auth.RightRead, subject), Allow(Role(spec.Name), auth.RightPublish, subject))
	}
	return []string{"Authorization", "Bearer " + AddToken(t, n, spec.Name).String()}
}

func setQuota(t *testing.T, n *node.Node, who string, limits auth.Amounts) {
	t.Helper()
	if err := n.Catalog.SetQuota(t.Context(), auth.Quota{Who: who, Limits: limits}); err != nil {
		t.Fatal(err)
	}
	Eventually(t, "the quota applies", func() bool { return len(n.Usage.Meter(who).Tabs()) > 0 })
}

// send makes a request such as "GET /v1/kv/a/b". headers are pairs of names and values.
func (u *user) send(request string, body io.Reader, headers ...string) *http.Response {
	u.t.Helper()
	method, path, _ := strings.Cut(request, " ")
	r, err := http.NewRequestWithContext(cmp.Or(u.ctx, Short(u.t)), method, u.base+path, body)
	if err != nil {
		u.t.Fatal(err)
	}
	for pair := range slices.Chunk(headers, 2) {
		r.Header.Add(pair[0], pair[1])
	}
	r.Host = r.Header.Get("Host")
	got, err := u.transport.RoundTrip(r)
	if err != nil {
		u.t.Fatal(err)
	}
	u.t.Cleanup(func() { _ = got.Body.Close() })
	return got
}

// answer is what a request has got.
type answer struct {
	t      *testing.T
	body   string
	header http.Header
}

// do makes a request that must end with this status.
func (u *user) do(status int, request, body string, headers ...string) answer {
	u.t.Helper()
	return u.finish(status, u.send(request, strings.NewReader(body), headers...))
}

func (u *user) finish(status int, got *http.Response) answer {
	u.t.Helper()
	all, err := io.ReadAll(got.Body)
	if err != nil || got.StatusCode != status {
		u.t.Fatalf("%s %.200s: %d %.500s, %v; want %d", got.Request.Method, got.Request.URL, got.StatusCode, all, err, status)
	}
	conforms(u.t, got, string(all))
	return answer{u.t, string(all), got.Header}
}

// has checks that the body has all parts.
func (a answer) has(parts ...string) answer {
	a.t.Helper()
	for _, part := range parts {
		if !strings.Contains(a.body, part) {
			a.t.Errorf("%.500s lacks %s", a.body, part)
		}
	}
	return a
}

// values checks the values of the records in the body.
func (a answer) values(want ...string) answer {
	a.t.Helper()
	var got []string
	for line := range strings.Lines(a.body) {
		got = append(got, valueOf(a.t, line))
	}
	if !slices.Equal(got, want) {
		a.t.Errorf("the values are %q, want %q", got, want)
	}
	return a
}

// next returns the request that continues a range.
func (a answer) next() string {
	link, _, _ := strings.Cut(strings.TrimPrefix(a.header.Get("Link"), "<"), ">")
	return "GET " + link
}

func valueOf(t *testing.T, record string) string {
	t.Helper()
	var r struct{ Value string }
	if err := json.Unmarshal([]byte(record), &r); err != nil {
		t.Fatalf("%q: %v", record, err)
	}
	return r.Value
}

// source reads server-sent events.
type source struct {
	t    *testing.T
	body io.Closer
	in   *bufio.Reader
	id   string // the last one
}

// follow returns a source that has got the event ready.
func (u *user) follow(path string, headers ...string) *source {
	u.t.Helper()
	s := u.open(path, headers...)
	s.expect("ready")
	return s
}

func (u *user) open(path string, headers ...string) *source {
	u.t.Helper()
	got := u.send("GET /v1/events/"+path, nil, append(headers, "Accept", "text/event-stream")...)
	if got.StatusCode != http.StatusOK || !strings.HasPrefix(got.Header.Get("Content-Type"), "text/event-stream") {
		u.t.Fatal(u.finish(http.StatusOK, got).body)
	}
	return &source{t: u.t, body: got.Body, in: bufio.NewReader(got.Body)}
}

// block reads up to an empty line.
func (s *source) block() (event, data string) {
	s.t.Helper()
	for {
		line, err := s.in.ReadString('\n')
		if err != nil || strings.Contains(line, "\r") {
			s.t.Fatalf("%q, %v", line, err)
		}
		switch name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ": "); name {
		case "":
			return event, data
		case "id":
			s.id = value
		case "event":
			event = value
		case "data":
			data += value
		}
	}
}

// expect returns the data of the next event, which must have this name and these parts.
func (s *source) expect(name string, parts ...string) string {
	s.t.Helper()
	event, data := s.block()
	for data == "" {
		event, data = s.block()
	}
	if event != name {
		s.t.Fatalf("got the event %q with %.300s, want %q", event, data, name)
	}
	if schema := map[string]string{"": "Record", "gap": "Failure", "failure": "Failure"}[name]; schema != "" {
		fitsText(s.t, at(description(), "components", "schemas", schema), data)
	}
	return answer{t: s.t, body: data}.has(parts...).body
}

// values checks the next records, in any order.
func (s *source) values(want ...string) {
	s.t.Helper()
	var got []string
	for range want {
		got = append(got, valueOf(s.t, s.expect("")))
	}
	if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		s.t.Fatalf("the values are %q, want %q", got, want)
	}
}

func reconfigure(t *testing.T, n *node.Node, change func(*env.Config)) {
	t.Helper()
	cfg := *n.Config()
	change(&cfg)
	if _, _, err := n.Reconfigure(cfg); err != nil {
		t.Fatal(err)
	}
}
