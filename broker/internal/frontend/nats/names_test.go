//go:build sim

package nats_test

import (
	"strings"
	"testing"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
)

func TestNATSStreamNames(t *testing.T) {
	n := StartNode(t, t.TempDir(), ServeNATS)
	h := holderAt(t, n)
	for name, why := range map[string]string{"a/b": `"/"`, "a.b": `"."`, "a\u00a0b": "space", strings.Repeat("a", 256): "limit 255"} {
		h.has(h.try("$JS.API.STREAM.CREATE."+name, `{"name":"`+name+`","subjects":["x"]}`), "stream name", why)
	}
	h.do("$JS.API.STREAM.CREATE.shop:events", `{"name":"shop:events","subjects":["shop"]}`)
	h.do("$JS.API.STREAM.CREATE.shop_a", `{"name":"shop_a"}`)
	h.do("$JS.API.CONSUMER.CREATE.shop:events.c", `{"config":{"durable_name":"c","deliver_subject":"pushed"}}`)
	h.do("shop", "one")
	h.do("$JS.API.STREAM.CREATE.z\U000e0001", "{\"name\":\"z\U000e0001\"}")
	h.do("z\U000e0001", "the ack must be JSON")
	const own = "shop_events.689e1306ca7e23ef"
	if n.Catalog.State().Stream(own) == nil {
		t.Fatalf("the catalog has no stream %s", own)
	}

	_, h = restart(t, n)
	h.has(h.request("$JS.API.STREAM.NAMES", ""), `["shop:events","shop_a",`)
	h.has(h.try("$JS.API.STREAM.INFO."+own, ""), "stream not found")
	h.Say("SUB pushed 2\r\n")
	if reply, _ := h.Message(); !strings.HasPrefix(reply, "$JS.ACK.shop:events.c.") {
		t.Errorf("the consumer asks for an ack on %s", reply)
	}
}
