package nodetest

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/node"
)

// Browser makes requests to the console of a node.
type Browser struct {
	t         *testing.T
	base      string
	transport *http.Transport
	token     string
}

// Browse returns a browser for the console of a node without certificates.
func Browse(t *testing.T, n *node.Node) *Browser {
	b := &Browser{t: t, base: "http://" + n.Port.AdminAddr().String(), transport: new(http.Transport)}
	t.Cleanup(b.transport.CloseIdleConnections)
	return b
}

// Browse returns a browser with the credentials of a role.
func (m *Matrix) Browse(r Role) *Browser {
	b := Browse(m.T, m.Node)
	b.base = "https://" + m.Node.Port.AdminAddr().String()
	b.transport.TLSClientConfig = m.Certs[r].ClientConfig("127.0.0.1", "http/1.1")
	if r == Reader {
		b.token = m.Token.String()
	}
	return b
}

// Do makes a request. headers are pairs of names and values.
func (b *Browser) Do(method, path, body string, headers ...string) (status int, answer string, h http.Header) {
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

// Call makes a call that must end with this status, and returns the answer.
func (b *Browser) Call(name, request string, want int) string {
	b.t.Helper()
	status, answer, _ := b.Do(http.MethodPost, "/console/api/"+name, request)
	if status != want {
		b.t.Fatalf("%s %s: %d %s; want %d", name, request, status, answer, want)
	}
	return answer
}

// AwaitHTTP asks until the answer has the code and contains the text.
func AwaitHTTP(t *testing.T, n *node.Node, path string, code int, want string) {
	t.Helper()
	var last strings.Builder
	Eventually(t, &last, func() bool {
		got, body := ask(t, n, path)
		last.Reset()
		fmt.Fprintf(&last, "%s: %d %q, want %d with %q", path, got, body, code, want)
		return got == code && strings.Contains(body, want)
	})
}
