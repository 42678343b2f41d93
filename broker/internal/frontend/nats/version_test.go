package nats_test

// The lists in this file are the constants of package server in nats-server 2.12.15.

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
)

// post sends a message with headers, such as "Name: value".
func (h holder) post(subject, reply, body string, headers ...string) {
	head := "NATS/1.0\r\n" + strings.Join(append(headers, "\r\n"), "\r\n")
	h.Say(fmt.Sprintf("HPUB %s %s %d %d\r\n%s%s\r\n", subject, reply, len(head), len(head)+len(body), head, body))
}

// request returns the headers and the data of the answer.
func (h holder) request(subject, body string, headers ...string) string {
	h.post(subject, h.Inbox, body, headers...)
	_, text := h.Message()
	return text
}

func (h holder) has(text string, parts ...string) {
	h.t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			h.t.Errorf("%q is missing in %.500q", part, text)
		}
	}
}

// awaitMessage reads until a message has a text.
func (h holder) awaitMessage(part string) {
	for text := ""; !strings.Contains(text, part); {
		_, text = h.Message()
	}
}

func TestEachJetStreamSubject(t *testing.T) {
	t.Parallel()
	h := holderAt(t, StartNode(t, t.TempDir(), ServeNATS))
	const stream = `{"name":"s","subjects":["s.>"],"allow_direct":true`
	h.has(h.request("$JS.API.STREAM.CREATE.s", stream+"}"), `"did_create":true`)
	h.do("s.a", "one")
	h.do("s.b", "two")
	for subject, reason := range map[string]string{
		"STREAM.TEMPLATE.CREATE.t":       "deprecated",
		"STREAM.TEMPLATE.NAMES":          "deprecated",
		"STREAM.TEMPLATE.INFO.t":         "deprecated",
		"STREAM.TEMPLATE.DELETE.t":       "deprecated",
		"STREAM.SNAPSHOT.s":              "tidewire backup",
		"STREAM.RESTORE.s":               "tidewire backup",
		"STREAM.PEER.REMOVE.s":           "places replicas",
		"STREAM.LEADER.STEPDOWN.s":       "places replicas and leaders",
		"META.LEADER.STEPDOWN":           "places replicas and leaders",
		"SERVER.REMOVE":                  "tidewire node",
		"ACCOUNT.STREAM.MOVE.a.s":        "places replicas",
		"ACCOUNT.STREAM.CANCEL_MOVE.a.s": "places replicas",
		"ACCOUNT.PURGE.a":                "no accounts",
		"CONSUMER.UNPIN.s.c":             "no priority groups",
		"CONSUMER.LEADER.STEPDOWN.s.c":   "leader of its stream",
	} {
		h.has(h.try("$JS.API."+subject, "{}"), "does not support", reason)
		h.post("$JS.API."+subject, "", "{}")
		h.has(h.Line(), "-ERR", reason)
	}
	for _, served := range []struct{ subject, body, want string }{
		{"INFO", "", `"streams":1`},
		{"STREAM.UPDATE.s", stream + `,"description":"new"}`, `"description":"new"`},
		{"STREAM.NAMES", "", `["s"]`},
		{"STREAM.LIST", "", `"name":"s"`},
		{"STREAM.INFO.s", "", `"messages":2`},
		{"STREAM.MSG.GET.s", `{"seq":2}`, `"subject":"s.b"`},
		{"DIRECT.GET.s", `{"seq":2}`, "two"},
		{"DIRECT.GET.s.s.a", "", "one"},
		{"CONSUMER.DURABLE.CREATE.s.c", `{"stream_name":"s","config":{"durable_name":"c","ack_policy":"explicit"}}`, `"num_pending":2`},
		{"CONSUMER.NAMES.s", "", `["c"]`},
		{"CONSUMER.LIST.s", "", `"name":"c"`},
		{"CONSUMER.CREATE.s", `{"stream_name":"s","config":{"ack_policy":"explicit"}}`, `"num_pending":2`},
		{"CONSUMER.CREATE.s.d.s.b", `{"stream_name":"s","config":{"name":"d","filter_subject":"s.b"}}`, `"num_pending":1`},
		{"CONSUMER.MSG.NEXT.s.c", "", "one"},
		{"CONSUMER.INFO.s.c", "", `"num_ack_pending":1`},
		{"CONSUMER.PAUSE.s.c", `{"pause_until":"2200-01-01T00:00:00Z"}`, `"paused":true`},
		{"CONSUMER.DELETE.s.c", "", `"success":true`},
		{"STREAM.MSG.DELETE.s", `{"seq":1,"no_erase":true}`, `"success":true`},
		{"STREAM.PURGE.s", "", `"purged":1`},
		{"STREAM.DELETE.s", "", `"success":true`},
	} {
		subject := "$JS.API." + served.subject // neither of the first two requests may have an effect
		h.has(h.request(subject, served.body, "Nats-Required-Api-Level: 99"), "412", "minimum api level")
		h.has(h.request(subject, served.body, "Nats-Trace-Dest: "+h.Inbox, "Nats-Trace-Only: true"), `"type":"in"`)
		h.has(h.request(subject, served.body, "Nats-Required-Api-Level: 2"), served.want)
	}
}

func TestEachHeader(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), ServeNATS)
	h := holderAt(t, n)
	h.create(n, `"allow_direct":true,"allow_atomic":true,"allow_rollup_hdrs":true,"allow_msg_ttl":true,"subject_delete_marker_ttl":1000000000`)
	untried := maps.Clone(jsapi.Headers)
	// served returns its arguments, which are headers with their values.
	served := func(headers ...string) []string {
		for _, line := range headers {
			name, _, _ := strings.Cut(line, ":")
			if listed, ok := jsapi.Headers[name]; !ok || listed != (jsapi.Header{}) {
				t.Errorf("the table does not have %s as served", name)
			}
			delete(untried, name)
		}
		return headers
	}
	for _, c := range []struct {
		headers []string
		want    string
	}{
		{served("Nats-Msg-Id: x"), `"seq":1}`},
		{served("Nats-Msg-Id: x"), `"duplicate":true`},
		{served("Nats-Expected-Stream: other"), "expected stream does not match"},
		{served("Nats-Expected-Last-Sequence: 0"), "wrong last sequence: 1"},
		{served("Nats-Expected-Last-Msg-Id: y"), "wrong last msg ID: x"},
		{served("Nats-Expected-Last-Subject-Sequence: 0"), "wrong last sequence: 1"},
		{served("Nats-Expected-Last-Subject-Sequence: 1", "Nats-Expected-Last-Subject-Sequence-Subject: s.b"), "wrong last sequence: 0"},
		{served("Nats-Trace-Dest: "+h.Inbox, "Nats-Trace-Only: On"), `"stream":"s","subject":"s.a"`},
		{served("Nats-Batch-Id: a", "Nats-Batch-Sequence: 1", "Nats-Batch-Commit: 1", "Nats-Required-Api-Level: 99"), "10185"},
		{served("Nats-Batch-Id: b", "Nats-Batch-Sequence: 1", "Nats-Batch-Commit: 1"), `"seq":2,"batch":"b"`},
		{served("Nats-Rollup: sub", "Nats-Trace-Dest: nobody"), `"seq":3}`},
	} {
		h.has(h.request("s.a", "data", c.headers...), c.want)
	}
	for name, reason := range map[string]string{"Nats-Incr": "counters", "Nats-Schedule": "schedules"} {
		h.has(h.request("s.a", "", name+": 1"), `"error"`, reason)
		h.post("s.a", "", "", name+": 1")
		h.has(h.Line(), "-ERR", reason)
		delete(untried, name)
	}
	h.holds(1)
	h.has(h.request("$JS.API.DIRECT.GET.s.s.a", ""),
		served("Nats-Stream: s", "Nats-Subject: s.a", "Nats-Sequence: 3", "Nats-Time-Stamp: 2", "Nats-Trace-Dest: trace disabled")...)

	const next = "$JS.API.CONSUMER.MSG.NEXT.s.c"
	h.do("$JS.API.CONSUMER.CREATE.s.c", `{"stream_name":"s","config":{"durable_name":"c","ack_policy":"none","headers_only":true}}`)
	h.has(h.request(next, ""), served("Nats-Msg-Size: 4")...)
	h.has(h.request(next, `{"batch":7,"max_bytes":900,"expires":1000000}`), served("Nats-Pending-Messages: 7", "Nats-Pending-Bytes: 900")...)
	idle := holderAt(t, n)
	h.has(idle.request(next, `{"expires":60000000000,"idle_heartbeat":100000000}`), served("Nats-Last-Consumer: 1", "Nats-Last-Stream: 3")...)

	for _, name := range []string{
		"Nats-Counter-Sources", "Nats-Schedule-TTL", "Nats-Schedule-Target", "Nats-Schedule-Next", "Nats-Scheduler",
		"Nats-Stream-Source", "Nats-Last-Sequence", "Nats-Num-Pending", "Nats-UpTo-Sequence", "Nats-Pin-Id", "Nats-Request-Info",
		"Nats-Trace-Origin-Account", "Nats-Trace-Hop", "Nats-Server-Xkey", "Nats-No-Masking", "Nats-Response-Type",
	} {
		if jsapi.Headers[name].Ignored == "" {
			t.Errorf("the table does not say why %s is ignored", name)
		}
		h.request("s.b", "", name+": 1")
		h.has(h.request("$JS.API.DIRECT.GET.s.s.b", ""), name+": 1")
		delete(untried, name)
	}

	pushed := holderAt(t, n)
	h.do("$JS.API.CONSUMER.CREATE.s.p", `{"stream_name":"s","config":{"durable_name":"p","ack_policy":"none","deliver_subject":"`+
		pushed.Inbox+`","flow_control":true,"idle_heartbeat":100000000}}`)
	h.request("s.brief", "", served("Nats-TTL: 1s")...)
	pushed.awaitMessage(served("Nats-Marker-Reason: MaxAge")[0])
	for range 5 {
		h.do("s.large", strings.Repeat("x", 1000<<10))
	}
	pushed.awaitMessage(served("Nats-Consumer-Stalled: $JS.FC.")[0])

	if len(untried) > 0 {
		t.Errorf("the table also has %v", slices.Sorted(maps.Keys(untried)))
	}
}

func TestTraceHasThePermissionsOfItsClient(t *testing.T) {
	t.Parallel()
	ca := NewCA(t)
	n := StartSecure(t, ca, ServeNATS)
	AddRules(t, n, Allow("shop", auth.RightPublish, "jobs.>"))
	admin, shop := holderAs(t, ca, n, "admin"), holderAs(t, ca, n, "shop")
	admin.create(n, `"num_replicas":1`)
	admin.Say("SUB jobs.> secret 2\r\nPING\r\n")
	admin.Expect("PONG")
	const dry = "Nats-Trace-Only: true"
	for _, dest := range []string{"s.a", "$JS.API.STREAM.DELETE.s"} {
		shop.post("jobs.a", "", "", "Nats-Trace-Dest: "+dest, dry)
		shop.Violation(`Publish to "` + dest)
	}
	if got := shop.request("s.a", "", "Nats-Trace-Dest: "+shop.Inbox, dry); !strings.Contains(got, `"error"`) || strings.Contains(got, `"js"`) {
		t.Errorf("the trace of a denied message is %s", got)
	}
	if got := shop.request("jobs.a", "", "Nats-Trace-Dest: "+shop.Inbox, dry); !strings.Contains(got, `"eg"`) || strings.Contains(got, "secret") {
		t.Errorf("the trace to a subscriber is %s", got)
	}
	admin.holds(0) // a delivered job would come before the answer
}
