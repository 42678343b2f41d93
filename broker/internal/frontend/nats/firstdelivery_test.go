//go:build sim || faults

package nats_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/testing/s3test"
	"github.com/tidewire/tidewire/proto/wire"
)

// After an election, consumers at the end download nothing from the object store. Nor does the count of
// an unfiltered backlog.
func TestNATSFirstDeliveryAfterElection(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3, ServeNATS, Tiers(t.TempDir()))
	st := TieredStream(t, nodes[0])
	old := LeaderOf(t, nodes, st)
	h := holderAt(t, old)
	create := func(name, settings string, pending uint64) {
		t.Helper()
		var info NatsInfo
		const config = `{"config":{"durable_name":%q,"ack_policy":"explicit","ack_wait":%d,%s}}`
		h.Ask("$JS.API.CONSUMER.CREATE.orders."+name, fmt.Sprintf(config, name, time.Hour, settings), &info) // the test sends no acks
		if info.Error.Number != 0 || info.Pending != pending {
			t.Fatalf("%s has %d pending records, want %d; %s", name, info.Pending, pending, info.Error.Description)
		}
	}
	pull := func(name, request string) {
		h.Say(fmt.Sprintf("PUB $JS.API.CONSUMER.MSG.NEXT.orders.%s %s %d\r\n%s\r\n", name, h.Inbox, len(request), request))
	}
	gets := func(want string, left int) {
		t.Helper()
		if ack, got := h.Message(); got != want || !strings.HasSuffix(ack, fmt.Sprint(".", left)) {
			t.Fatalf("got %.20q with %s, want %.20q and %d left", got, ack, want, left)
		}
	}
	const count, atEnd = 20_000, `"deliver_policy":"new"`
	create("behind", `"max_ack_pending":-1`, 0)
	create("rare", `"filter_subject":"orders.rare"`, 0)
	PublishMany(t, old, 0, count)
	create("tail", atEnd, 0)
	create("push", atEnd+`,"deliver_subject":"pushed"`, 0)
	pull("rare", `{"batch":1,"no_wait":true}`)
	h.Message()
	Eventually(t, "the filtered consumer has stored its position", func() bool {
		stored, _ := consume.Of(ReplicaOn(t, old, st)).Stored("orders.rare")
		return stored.From == count
	})
	AwaitMoved(t, nodes, st)
	old.Abort()
	leader := LeaderOf(t, slices.DeleteFunc(nodes, func(n *node.Node) bool { return n == old }), st)
	const read = "tidewire_tiering_read_bytes_total"
	before := Expect(t, leader, nil)[read]

	h = holderAt(t, leader)
	create("fresh", atEnd, 0)
	h.do("orders.rare", "new")
	create("last", `"deliver_policy":"last","filter_subject":"orders.rare"`, 1)
	create("ordered", fmt.Sprintf(`"deliver_policy":"by_start_sequence","opt_start_seq":%d`, count+1), 1)
	for _, name := range []string{"tail", "rare", "fresh", "last", "ordered"} {
		pull(name, "")
		gets("new", 0)
	}
	h.Say("SUB pushed 2\r\n")
	gets("new", 0)
	h.Say("UNSUB 2\r\n")
	for api, body := range map[string]string{"STREAM.MSG.GET.orders": `{"last_by_subj":"orders.rare"}`, "CONSUMER.RESET.orders.fresh": ""} {
		var answer NatsError
		if h.Ask("$JS.API."+api, body, &answer); answer.Error.Number != 0 {
			t.Errorf("%s: %s", api, answer.Error.Description)
		}
	}
	const head = "NATS/1.0\r\nNats-Expected-Last-Subject-Sequence: 1\r\n\r\n"
	h.Say(fmt.Sprintf("HPUB orders.rare %s %d %[2]d\r\n%s\r\n", h.Inbox, len(head), head))
	if _, got := h.Message(); !strings.Contains(got, fmt.Sprint("wrong last sequence: ", count+1)) {
		t.Errorf("a publish with a wrong condition gets %s", got)
	}
	create("behind", `"max_ack_pending":-1`, count+1)
	create("replay", `"deliver_policy":"all"`, count+1)
	create("middle", `"deliver_policy":"by_start_sequence","opt_start_seq":101`, count-99)
	if got := Expect(t, leader, nil)[read] - before; got > 0 {
		t.Errorf("the requests have downloaded %.0f bytes", got)
	}
	var info NatsInfo
	h.Ask("$JS.API.STREAM.INFO.orders", "", &info)
	if got := Expect(t, leader, nil)[read] - before; got > 0 || info.State.Messages != count+1 {
		t.Errorf("the info has downloaded %.0f bytes, and counts %d messages", got, info.State.Messages)
	}

	pull("behind", fmt.Sprint(count))
	for i := range count {
		gets(TieredValue(i), count-i)
	}
	pull("middle", "")
	gets(TieredValue(100), count-100)
	create("replay", `"filter_subject":"orders.rare"`, 1)
	pull("middle", "")
	gets(TieredValue(101), count-101)
	h.do("orders.new", "other")
	h.do("orders.rare", "newer")
	pull("rare", "")
	gets("newer", 0)
	pull("tail", "")
	gets("other", 1)
}

// While the leader reads the backlog of a running consumer, pulls expire and other consumers can be created.
func TestNATSServesWhileItReadsBacklog(t *testing.T) {
	for _, change := range []string{"subjects", "filter"} {
		t.Run(change, func(t *testing.T) {
			t.Parallel()
			store := s3test.New(t)
			n := StartNode(t, t.TempDir(), ServeNATS, Tiers(store.URL))
			st := TieredStream(t, n)
			PublishMany(t, n, 0, 20_000)
			AwaitMoved(t, []*node.Node{n}, st)
			const create, next = "$JS.API.CONSUMER.CREATE.orders.", "$JS.API.CONSUMER.MSG.NEXT.orders.c"
			const config = `{"config":{"durable_name":"c","ack_policy":"none","filter_subjects":["orders",%q]}}`
			send := func(h holder, subject, body string) {
				h.Say(fmt.Sprintf("PUB %s %s %d\r\n%s\r\n", subject, h.Inbox, len(body), body))
			}
			h, waiter := holderAt(t, n), holderAt(t, n)
			h.do(create+"c", fmt.Sprintf(config, "orders.>"))

			asked, resumed := make(chan struct{}), make(chan struct{})
			tell, resume := sync.OnceFunc(func() { close(asked) }), sync.OnceFunc(func() { close(resumed) })
			defer resume()
			store.SetFault(func(_ http.ResponseWriter, r *http.Request) bool {
				if r.Header.Get("Range") != "" {
					tell()
					<-resumed
				}
				return false
			})
			want := `"num_pending":20000`
			if change == "filter" {
				send(waiter, create+"c", fmt.Sprintf(config, "orders.new"))
				<-asked
			} else {
				more := catalog.StreamUpdate{Subjects: []string{"orders", "orders.>", "more"}}
				if _, err := Operator(n).UpdateStream(t.Context(), "orders", more, false); err != nil {
					t.Fatal(err)
				}
				Eventually(t, "the replica has the subject", func() bool { return ReplicaOn(t, n, st).Stream().Captures("more") })
				want = TieredValue(0)
				send(waiter, next, `{"batch":1,"no_wait":true}`)
				<-asked
				send(h, next, `{"batch":1,"expires":1000000}`)
				if _, got := h.Message(); !strings.Contains(got, "408 Request Timeout") {
					t.Fatalf("a pull that expires gets %.80q", got)
				}
			}
			h.do(create+"tail", `{"config":{"durable_name":"tail","deliver_policy":"new"}}`)
			resume()
			if _, got := waiter.Message(); !strings.Contains(got, want) {
				t.Errorf("the request that has waited gets %q", got)
			}
		})
	}
}

// The gaps that a large stream has got from its source are no messages.
func TestNATSCountsCopiedGaps(t *testing.T) {
	t.Parallel()
	const count, far = 40, 2 << 20
	n := StartNode(t, t.TempDir(), ServeNATS)
	h := holderAt(t, n)
	for name, c := range map[string]struct{ step, end uint64 }{"between": {step: far}, "after": {1, far}, "none": {step: 1}} {
		st := CreateOn(t, n, catalog.StreamSpec{Name: name, Restoring: true})
		LeaderOf(t, []*node.Node{n}, st)
		restore := api.Restore{Stream: st.ID, Start: 7, End: c.end}
		for i := range uint64(count) {
			run := wire.Run{Base: 7 + i*c.step, Time: 5000, Batches: Batch(t, 0, Values(name, 1, "%050000d")...)}
			restore.Runs = run.AppendTo(restore.Runs)
		}
		if _, err := Operator(n).Restore(t.Context(), restore); err != nil {
			t.Fatal(err)
		}
		unchanged := catalog.WithETag(st.ETag())
		st, err := Operator(n).UpdateStream(t.Context(), name, catalog.StreamUpdate{Restored: true}, false, unchanged)
		if err != nil {
			t.Fatal(err)
		}
		var info NatsInfo
		h.Ask("$JS.API.STREAM.INFO."+name, "", &info)
		if info.State.Messages != count {
			t.Errorf("%s: %d messages, and the notes %v", name, info.State.Messages, st.Notes)
		}
	}
}
