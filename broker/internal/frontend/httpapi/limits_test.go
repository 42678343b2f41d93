//go:build !race

package httpapi_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/quota"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestWhatNeverFitsIsRefusedForGood(t *testing.T) {
	const line = `{"value":"0123456789"}` + "\n"
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.MemoryLimit = 256 << 20 })
	CreateOn(t, n, catalog.StreamSpec{Name: "a", Retention: wire.Retention{MaxAge: time.Hour}})
	u := visit(t, n)
	for _, got := range []answer{
		u.do(400, "POST /v1/publish/a?delay=2h", "x").has("LIMIT"),
		u.do(400, "POST /v1/publish?subject=a&delay=2m&ttl=1m", line).has("LIMIT"),
		u.do(413, "POST /v1/publish?subject=a&id=monday", strings.Repeat(line, replica.MaxIDs+1)).has("262,144 ids"),
		u.do(413, "POST /v1/publish?subject=a", strings.Repeat(strings.Repeat(" ", 1<<20)+line, 8)).has("memory.limit"),
	} {
		if got.header.Get("Retry-After") != "" {
			t.Errorf("%s says to try again", got.body)
		}
	}
	u.do(200, "GET /v1/records/a/0", "").values()
	u.do(200, "POST /v1/publish?subject=a", `{"value":"\"`+strings.Repeat(",", 900_000)+`"}`)
	for _, want := range []string{`"duplicates":0`, `"duplicates":80000`} {
		u.do(200, "POST /v1/publish?subject=a&id=monday", strings.Repeat(line, 80_000)).has(want)
	}
}

func TestClientPaysForWhatItGets(t *testing.T) {
	n, u := visitSecure(t, func(*env.Config) {})
	shop, large := team(t, n, catalog.StreamSpec{Name: "shop", KeepLatest: 1}), strings.Repeat("x", 500_000)
	u.do(200, "PUT /v1/kv/shop/small", "1", shop...)
	etag := u.do(200, "PUT /v1/kv/shop/large", large, shop...).header.Get("ETag")
	setQuota(t, n, "shop", auth.Amounts{auth.ReadBytes: 1000})
	owes := func() bool { return n.Usage.Meter("shop").Delay(quota.Read) > 0 }
	for _, c := range []struct {
		status        int
		request, body string
		headers       []string
	}{
		{200, "GET /v1/records/shop/0?limit=1", "", nil},
		{200, "GET /v1/records/shop/0?from=1&to=1", "", nil},
		{404, "GET /v1/records/shop/0?from=1&stream_id=999", "", nil},
		{200, "HEAD /v1/kv/shop/large", "", nil},
		{304, "GET /v1/kv/shop/large", "", []string{"If-None-Match", etag}},
		{200, "PUT /v1/kv/shop/large", large, []string{"If-Match", etag}},
	} {
		if u.do(c.status, c.request, c.body, append(c.headers, shop...)...); owes() {
			t.Fatalf("%s pays for a value that it does not get", c.request)
		}
	}
	if u.do(200, "GET /v1/kv/shop/large", "", shop...); !owes() {
		t.Error("the value was free")
	}
}

func TestNewTokenIsNoNewConnection(t *testing.T) {
	n, u := visitSecure(t, func(*env.Config) {})
	shop := team(t, n, catalog.StreamSpec{Name: "shop"})
	setQuota(t, n, "shop", auth.Amounts{auth.Connections: 1})
	u.transport.MaxConnsPerHost = 1
	u.do(200, "POST /v1/publish/shop", "1", shop...)
	u.do(200, "POST /v1/publish/shop", "2", "Authorization", "Bearer "+AddToken(t, n, "shop").String())
}

func TestOneTeamLeavesConnections(t *testing.T) {
	n, u := visitSecure(t, func(c *env.Config) { c.MaxConnections = 128 })
	web, pay := team(t, n, catalog.StreamSpec{Name: "web"}), team(t, n, catalog.StreamSpec{Name: "pay"})
	for range 120 {
		u.follow("web", web...)
	}
	u.do(429, "GET /v1/events/web", "", web...).has("last connections")
	u.follow("pay", pay...)
}

func TestProducersOfDeletedStreamsEnd(t *testing.T) {
	n := StartNode(t, t.TempDir())
	visit(t, n).publish("job", "1")
	Expect(t, n, Figures{"tidewire_producers": 1})
	if _, err := Operator(n).DeleteStream(t.Context(), "job", false); err != nil {
		t.Fatal(err)
	}
	Expect(t, n, Figures{"tidewire_producers": 0})
}

// With a key, a record needs the permission for the bucket.
func TestManyDeniedSubjectsFailAlone(t *testing.T) {
	n, u := visitSecure(t, func(*env.Config) {})
	CreateOn(t, n, catalog.StreamSpec{Name: "a", KeepLatest: 1})
	AddRules(t, n, Allow("shop", auth.RightPublish, "a.>"))
	lines := strings.Repeat(`{"subject":"a.allowed","value":""}`+"\n", 2)
	for i := range 40 {
		lines += fmt.Sprintf(`{"subject":"a.%d","key":"k","value":""}`+"\n", i)
	}
	u.do(403, "POST /v1/publish", lines, "Authorization", "Bearer "+AddToken(t, n, "shop").String()).has(`"line":3,"lines":{"stored":[[1,2]]`)
}

func TestPausedReaderCountsForItsQuota(t *testing.T) {
	n, u := visitSecure(t, func(*env.Config) {})
	shop, large, budget := team(t, n, catalog.StreamSpec{Name: "shop"}), strings.Repeat("x", 100_000), &n.Memory.Prefetch
	setQuota(t, n, "shop", auth.Amounts{auth.Subscriptions: 1})
	s := u.follow("shop", shop...)
	budget.Add(budget.Limit())
	u.do(200, "POST /v1/publish/shop", large, shop...)
	Eventually(t, "the reader pauses", func() bool {
		return strings.Contains(u.do(200, "GET /metrics", "", shop...).body, "\ntidewire_subscriptions 0\n")
	})
	u.do(429, "GET /v1/events/shop", "", shop...).has("quota")
	budget.Add(-budget.Limit())
	s.values(large)
}
