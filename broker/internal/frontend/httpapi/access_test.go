package httpapi_test

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
)

func testSites(t *testing.T, n *node.Node, u *user) {
	CreateOn(t, n, catalog.StreamSpec{Name: "sites"})
	const shop = "https://shop.example"
	refused := func(origin string) {
		t.Helper()
		for _, request := range []string{"POST /v1/publish/sites", "GET /v1/records/sites/0", "GET /v1/events/sites", "OPTIONS /v1/kv/a/b"} {
			if h := u.do(403, request, "", "Origin", origin).has("http.origins").header; h.Get("Access-Control-Allow-Origin") != "" {
				t.Errorf("%s: %v", request, h)
			}
		}
	}
	refused(shop)
	u.do(403, "GET /v1/records/sites/0", "", "Sec-Fetch-Site", "cross-site")
	u.do(421, "POST /v1/publish/sites", "", "Host", "other.example", "Origin", "http://other.example", "Sec-Fetch-Site", "same-origin").has("console.hosts")

	reconfigure(t, n, func(c *env.Config) { c.HTTPOrigins = "http://localhost:5173, HTTPS://Shop.example:443/" })
	for _, origin := range []string{"null", "http://shop.example", shop + ":8443", shop + ".other.example"} {
		refused(origin)
	}
	u.do(200, "GET /v1/records/sites/0", "").values()
	h := u.do(204, "OPTIONS /v1/kv/a/b", "", "Origin", shop).header
	if h.Get("Access-Control-Allow-Origin") != shop || !strings.Contains(h.Get("Access-Control-Allow-Methods"), "DELETE") {
		t.Errorf("the preflight gets %v", h)
	}
	s := u.follow("sites", "Origin", shop)
	u.do(200, "POST /v1/publish/sites", "named", "Origin", shop, "Sec-Fetch-Site", "cross-site")
	s.values("named")

	reconfigure(t, n, func(c *env.Config) { c.HTTPOrigins = "" })
	u.publish("sites", "no longer")
	s.expect("failure", "http.origins")

	reconfigure(t, n, func(c *env.Config) { c.HTTPOff = true })
	defer reconfigure(t, n, func(c *env.Config) { c.HTTPOff = false })
	u.do(404, "POST /v1/publish/sites", "").has("http.off")
	u.do(200, "GET /livez", "")
}

func TestOnlyOnThePortForClients(t *testing.T) {
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.AdminAddress = "127.0.0.1:0" })
	u := visit(t, n)
	u.publish("orders", "1")
	for _, page := range []string{"/metrics", "/console", "/console/api/Produce", "/v1x"} {
		u.do(421, "GET "+page, "")
	}
	u.do(404, "GET /v1/../metrics", "")
	u.base = "http://" + n.Port.AdminAddr().String()
	u.do(421, "POST /v1/publish/orders", "2").has(n.Addr().String())
}

func TestTokens(t *testing.T) {
	audit := filepath.Join(t.TempDir(), "audit")
	n, u := visitSecure(t, func(c *env.Config) { c.AuditLog = audit })
	CreateOn(t, n, catalog.StreamSpec{Name: "orders"})
	AddRules(t, n, Allow("page", auth.RightRead, "orders.>"), Allow("till", auth.RightPublish, "orders.new"))
	page, till := AddToken(t, n, "page"), "Bearer "+AddToken(t, n, "till").String()

	for _, request := range []string{"POST /v1/publish/orders.new", "POST /v1/publish", "GET /v1/records/orders/0", "GET /v1/events/orders.>", "DELETE /v1/kv/a/b"} {
		if h := u.do(401, request, "").header; h.Get("WWW-Authenticate") != "Bearer" {
			t.Errorf("%s: %v", request, h)
		}
	}
	u.do(403, "GET /v1/events/orders.>", "", "Authorization", till, "Accept", "text/event-stream").has("DENIED")
	u.do(403, "POST /v1/publish", `{"subject":"orders.paid","value":""}`, "Authorization", till).has(`"line":1,"lines":{"stored":[],"unknown":[]}`)
	withToken := "orders.>?access_token=" + page.String()
	s := u.follow(withToken)
	u.do(200, "POST /v1/publish/orders.new", "1", "Authorization", till)
	s.values("1")
	u.do(401, "POST /v1/publish/orders.new", "2") // the connection does not remember the token

	setQuota(t, n, "page", auth.Amounts{auth.Connections: 1})
	u.do(429, "GET /v1/events/"+withToken, "").has("quota")
	u.open(withToken).expect("failure", "quota")

	if _, err := n.Catalog.RevokeToken(t.Context(), page.ID); err != nil {
		t.Fatal(err)
	}
	s.expect("failure", "AUTH")
	u.do(401, "GET /v1/events/"+withToken, "", "Accept", "text/event-stream")

	metrics := u.do(200, "GET /metrics", "", "Authorization", till).has(`path="/v1"`).body
	StopNode(t, n)
	lines, _ := os.ReadFile(audit)
	if secret := page.String()[len(page.String())-16:]; !bytes.Contains(lines, []byte("refused")) || strings.Contains(string(lines)+metrics, secret) {
		t.Errorf("the audit log or the metrics have the token:\n%s", lines)
	}
}
