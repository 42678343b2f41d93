//go:build sim

package nats_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
)

func pageOf(t *testing.T, n *node.Node, path string) string {
	t.Helper()
	status, page, _ := Browse(t, n).Do(http.MethodGet, path, "")
	if status != http.StatusOK {
		t.Fatalf("%s: %d %s", path, status, page)
	}
	return page
}

// Each node counts its own clients, and not the routes, the links or the requests for /jsz.
func TestNATSMonitorCountsClients(t *testing.T) {
	nodes := StartCluster(t, 3, ServeNATS)
	for _, n := range nodes {
		AwaitHTTP(t, n, "/routez", http.StatusOK, `"num_routes":2`)
	}
	sender, reader := holderAt(t, nodes[0]), holderAt(t, nodes[1])
	reader.Say("SUB secret 2\r\nPING\r\n")
	reader.Expect("PONG")
	sender.Say("PUB secret 5\r\nhello\r\nHPUB secret 12 15\r\nNATS/1.0\r\n\r\nbye\r\n")
	reader.awaitMessage("bye")
	pageOf(t, nodes[1], "/jsz")

	sender.has(pageOf(t, nodes[0], "/varz"), `"server_id":"tidewire-1"`, `"server_name":"tidewire-1"`, `"routes":2,`,
		fmt.Sprintf(`"max_payload":%d,`, protocol.MaxPayload), `"connections":1,"total_connections":1,"subscriptions":1,`,
		`"in_msgs":2,"out_msgs":0,"in_bytes":20,"out_bytes":0`)
	const read = `"in_msgs":0,"out_msgs":2,"in_bytes":0,"out_bytes":20`
	sender.has(pageOf(t, nodes[1], "/varz"), `"connections":1,"total_connections":1,"subscriptions":2,`, read)
	sender.has(pageOf(t, nodes[1], "/subsz"), `"num_subscriptions":2`)
	connz := pageOf(t, nodes[1], "/connz")
	sender.has(connz, `"total":1,`, `"num_connections":1,`, `"subscriptions":2,`+read)
	if strings.Contains(connz, "secret") || strings.Contains(connz, "127.0.0.1") {
		t.Errorf("every client may see %s", connz)
	}
	sender.has(pageOf(t, nodes[1], "/connz?offset=1&limit=-7"), `"total":1,"offset":1,"limit":1024,"num_connections":0,"connections":[]`)

	_ = reader.Close()
	AwaitHTTP(t, nodes[1], "/varz", http.StatusOK, `"connections":0,"total_connections":1,"subscriptions":0,"slow_consumers":0,`+read)
}

// The exporter reports 0 for a figure that is missing, and takes every node for the leader unless the page names one.
func TestNATSMonitorHasNoFalseFigures(t *testing.T) {
	nodes := StartCluster(t, 3, ServeNATS)
	h := holderAt(t, nodes[0])
	st := h.create(nodes[0], `"num_replicas":1`)
	h.do("s.a", "12345")
	leader := nodes[slices.IndexFunc(nodes, func(n *node.Node) bool { return n.Catalog.Leads() })]
	at := slices.IndexFunc(nodes, func(n *node.Node) bool { return n.Identity.Node == st.Partitions[0].Nodes[0] })
	other := nodes[(at+1)%3]
	h.has(pageOf(t, other, "/jsz?accounts=true"), `"max_storage":-1`, fmt.Sprintf(`"leader":"tidewire-%d"},"streams":1`, leader.Identity.Node), `"storage":38}`)
	for _, n := range nodes {
		if led := pageOf(t, n, "/jsz?streams=1&stream-leader-only=1"); strings.Contains(led, `"name":"s"`) != (n == nodes[at]) {
			t.Errorf("node %d leads %s", n.Identity.Node, led)
		}
		status := map[bool]int{true: http.StatusOK, false: http.StatusBadRequest}[n == leader]
		AwaitHTTP(t, n, "/jsz?leader-only=true", status, "leader")
	}

	StopNode(t, nodes[at])
	AwaitHTTP(t, other, "/jsz?acc=%24G&consumers=true", http.StatusOK, `"stream_detail":[{"name":"s"}]`)
	h.has(pageOf(t, other, "/jsz?streams=true"), `"streams":1,"missing":["s"],"account_details":[{"name":"$G","id":"$G"}]`)
	AwaitHTTP(t, other, "/jsz", http.StatusServiceUnavailable, "the leader of s does not answer")
}

// Each query has the parts that nats-server gives it, and the same totals.
func TestJszFilters(t *testing.T) {
	n := StartCluster(t, 1, ServeNATS)[0]
	h := holderAt(t, n)
	h.create(n, `"num_replicas":1`)
	h.do("$JS.API.CONSUMER.CREATE.s.c", `{"stream_name":"s","config":{"durable_name":"c","ack_policy":"explicit"}}`)
	parts := map[string]string{"account": `"account_details"`, "stream": `"stream_detail"`, "consumer": `"consumer_detail"`,
		"stream-config": `"max_msgs"`, "consumer-config": `"ack_policy"`}
	for query, want := range map[string]string{
		"":                           "",
		"config=true":                "",
		"accounts=true":              "account",
		"accounts=true&offset=1":     "",
		"acc=%24G&offset=1":          "account",
		"acc=other&consumers=true":   "",
		"acc=other&accounts=true":    "account",
		"streams=true&consumers=0":   "account stream",
		"streams=true&config=true":   "account stream stream-config",
		"consumers=true":             "account stream consumer",
		"consumers=true&config=true": "account stream consumer stream-config consumer-config",
	} {
		page := pageOf(t, n, "/jsz?"+query)
		h.has(page, `"streams":1,"consumers":1,"messages":0,`, `"total":1`)
		for name, field := range parts {
			if strings.Contains(page, field) != slices.Contains(strings.Fields(want), name) {
				t.Errorf("%s: want the parts %q, and %s differs: %s", query, want, name, page)
			}
		}
	}
	AwaitHTTP(t, n, "/jsz?streams=maybe", http.StatusBadRequest, "true or false")
	AwaitHTTP(t, n, "/jsz?limit=all", http.StatusBadRequest, "whole number")
}
