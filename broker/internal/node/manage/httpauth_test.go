package manage_test

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/auth/issuers"
	"github.com/tidewire/tidewire/internal/testing/issuertest"
)

// A client without credentials learns on both ports where to sign in, whatever else the node serves.
func TestSignInPage(t *testing.T) {
	t.Parallel()
	ca := NewCA(t)
	people, workloads := issuertest.Start(t), issuertest.New(t)
	n := StartSecure(t, ca, func(c *env.Config) {
		c.AdminAddress, c.ConsoleMode, c.HTTPOff = "127.0.0.1:0", env.ConsoleOff, true
		c.Issuers = []issuers.Config{
			{Prefix: "corp", URL: people.URL, Audiences: []string{"cli"}, ClientID: "cli", Scopes: []string{"openid"}},
			{Prefix: "pods", URL: workloads.URL + "/pods", Keys: workloads.KeysFile, Audiences: []string{"tidewire"}},
		}
	})
	dir := t.TempDir()
	ca.Write(dir, creds.CAFile, "CERTIFICATE", ca.Cert.Raw)
	stranger, err := creds.Open(dir, creds.Client)
	if err != nil {
		t.Fatal(err)
	}
	transport := &http.Transport{TLSClientConfig: stranger.ClientConfig("127.0.0.1", "http/1.1")}
	defer transport.CloseIdleConnections()
	want := `{"issuers":[{"prefix":"corp","url":"` + people.URL + `","client_id":"cli","scopes":["openid"],"resource":"","token":"id",`
	for _, address := range []string{n.Address, n.Port.AdminAddr().String()} {
		r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+address+"/sign-in", nil)
		r.Header.Set("Authorization", "Bearer "+strings.Repeat("a", creds.MaxJWT))
		r.Header.Set("Cookie", strings.Repeat("c", 12<<10)) // an OAuth proxy keeps its session in cookies
		got, err := transport.RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(got.Body)
		_ = got.Body.Close()
		if err != nil || got.StatusCode != http.StatusOK || !strings.HasPrefix(string(body), want) || strings.Contains(string(body), "pods") {
			t.Errorf("%s: %d %s %v; want %s", address, got.StatusCode, body, err, want)
		}
	}
}

// A site that points its name at a node without certificates reads none of its pages.
func TestEveryPageChecksTheHost(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.AdminAddress, c.ConsoleHosts, c.Pprof = "127.0.0.1:0", "broker.example", true })
	status := func(address, path, header string) int {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		fmt.Fprintf(conn, "GET %s HTTP/1.0\r\n%s\r\n", path, header)
		answer, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			t.Fatal(err)
		}
		defer answer.Body.Close()
		return answer.StatusCode
	}
	admin := n.Port.AdminAddr().String()
	for address, paths := range map[string][]string{
		n.Address: {"/sign-in", "/v1/openapi.json"},
		admin: {"/", "/metrics", "/livez", "/readyz", "/healthz", "/version", "/sign-in", "/jsz", "/varz", "/connz", "/subsz", "/routez",
			"/debug/pprof/", "/debug/pprof/cmdline", "/console", "/nothing"},
	} {
		for _, path := range paths {
			for host, known := range map[string]bool{"other.example": false, "broker.example:7421": true, "192.0.2.7:7421": true} {
				if got := status(address, path, "Host: "+host+"\r\n"); (got == http.StatusMisdirectedRequest) == known {
					t.Errorf("%s under the name %s: %d", path, host, got)
				}
			}
		}
	}
	if got := status(admin, "/livez", ""); got != http.StatusOK {
		t.Errorf("a health check without a host gets %d", got)
	}
}

// The error of a write has a path, which may name a stream.
func TestReadyzHidesTheErrorOfAWrite(t *testing.T) {
	t.Parallel()
	ca := NewCA(t)
	m := NewMatrixOf(t, ca, StartSecure(t, ca, func(c *env.Config) { c.AdminAddress = "127.0.0.1:0" }))
	m.Node.Fail(errors.New("write secret/0: input/output error"))
	status, answer, _ := m.Browse(Stranger).Do(http.MethodGet, "/readyz?verbose", "")
	if status != http.StatusServiceUnavailable || !strings.Contains(answer, "[-] writes: a write failed") || strings.Contains(answer, "secret") {
		t.Errorf("%d %s", status, answer)
	}
}
