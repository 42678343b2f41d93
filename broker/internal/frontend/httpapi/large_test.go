//go:build !race

package httpapi_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/quota"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
)

func TestLargeRecordsInAllForms(t *testing.T) {
	const limit = 5 << 19
	n := StartNode(t, t.TempDir())
	CreateOn(t, n, catalog.StreamSpec{Name: "a", RecordLimit: limit})
	u, large := visit(t, n), strings.Repeat("x", limit)
	events := u.follow("a")
	u.finish(200, u.send("POST /v1/publish/a", struct{ io.Reader }{strings.NewReader(large)})) // without Content-Length
	events.values(large)
	u.do(200, "POST /v1/publish?subject=a", `{"value":"before"}`+"\n"+`{"value":"`+large+`"}`+"\n"+`{"value":"after"}`)
	events.values("before", large, "after")
	u.do(200, "GET /v1/records/a/0?from=2&limit=1", "").values(large)

	u.finish(413, u.send("POST /v1/publish/a", struct{ io.Reader }{strings.NewReader(large + "x")})).has("max_record_bytes")
	u.do(413, "POST /v1/publish?subject=a", `{"value":"x`+large+`"}`).has("max_record_bytes")
	Eventually(t, "the memory is free", func() bool { return n.Memory.LargeTransit.Used() == 0 })
}

func TestBodyAboveTheLimitIsRefusedBeforeItArrives(t *testing.T) {
	n := StartNode(t, t.TempDir())
	CreateOn(t, n, catalog.StreamSpec{Name: "a", RecordLimit: 2 << 20})
	conn, err := net.Dial("tcp", n.Address)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := fmt.Fprintf(conn, "POST /v1/publish/a HTTP/1.1\r\nHost: %s\r\nContent-Length: 3000000\r\n\r\n", n.Address); err != nil {
		t.Fatal(err)
	}
	got, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	if body, _ := io.ReadAll(got.Body); got.StatusCode != 413 || !strings.Contains(string(body), `3000000 bytes, and max_record_bytes of stream \"a\" is 2097152`) {
		t.Errorf("got %d %s", got.StatusCode, body)
	}
}

func TestThrottledReaderKeepsNoLargeMemory(t *testing.T) {
	n, u := visitSecure(t, func(*env.Config) {})
	shop, large := team(t, n, catalog.StreamSpec{Name: "shop", KeepLatest: 1, RecordLimit: 4 << 20}), strings.Repeat("x", 2<<20)
	u.do(200, "PUT /v1/kv/shop/large", large, shop...)
	setQuota(t, n, "shop", auth.Amounts{auth.ReadBytes: 1000})
	line := &n.Memory.LargeTransit
	others := line.Hold(int(line.Limit()))
	var meanwhile sync.WaitGroup
	meanwhile.Go(func() {
		defer others.Release()
		Eventually(t, "the request waits for memory", line.Crowded)
		n.Usage.Meter("shop").Charge(quota.Read, 1, len(large)) // as another request of the client would
	})
	defer meanwhile.Wait()
	if got := u.do(200, "GET /v1/kv/shop/large", "", shop...); got.body != large {
		t.Errorf("got %d bytes", len(got.body))
	}
}

func TestDeniedBodyNeedsNoLargeMemory(t *testing.T) {
	n, u := visitSecure(t, func(*env.Config) {})
	team(t, n, catalog.StreamSpec{Name: "shop", RecordLimit: 4 << 20})
	team(t, n, catalog.StreamSpec{Name: "other"})
	defer n.Memory.LargeTransit.Hold(int(n.Memory.LargeTransit.Limit())).Release()
	body, unsent := io.Pipe()
	context.AfterFunc(Short(t), func() { unsent.Close() })
	r, _ := http.NewRequestWithContext(Short(t), http.MethodPost, u.base+"/v1/publish/shop", body)
	r.Header.Set("Authorization", "Bearer "+AddToken(t, n, "other").String())
	r.ContentLength = 3 << 20
	got, err := u.transport.RoundTrip(r)
	if err != nil {
		t.Fatal(err)
	}
	if got.Body.Close(); got.StatusCode != http.StatusForbidden {
		t.Errorf("got %s", got.Status)
	}
}

func TestLargeBodyWithoutAStream(t *testing.T) {
	u := visit(t, StartNode(t, t.TempDir()))
	if got := u.do(413, "POST /v1/publish/nope", strings.Repeat("x", 1<<20+1)); !strings.Contains(got.body, "no stream captures") {
		t.Errorf("got %s", got.body)
	}
}
