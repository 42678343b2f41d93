package manage_test

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/env"
	"github.com/tidewire/tidewire/broker/internal/issuers"
	. "github.com/tidewire/tidewire/broker/internal/nodetest"
	"github.com/tidewire/tidewire/internal/issuertest"
	"github.com/tidewire/tidewire/proto/creds"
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
