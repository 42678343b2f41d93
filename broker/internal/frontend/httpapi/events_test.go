package httpapi_test

import (
	"net/url"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
)

// The client takes one event from a connection, and goes to the next node. At last, its node stops.
func TestResumeAtAnyNode(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	users := []*user{visit(t, nodes[0]), visit(t, nodes[1]), visit(t, nodes[2])}
	CreateOn(t, nodes[0], catalog.StreamSpec{Name: "shop.a", Partitions: 3})
	u := users[0]
	u.publish("shop.a", "before 1", "before 2", "before 3", "before 4")
	s := u.follow("shop.>")
	_ = s.body.Close()

	CreateOn(t, nodes[0], catalog.StreamSpec{Name: "shop.b", Partitions: 2})
	want := []string{"1", "2", "3", "4", "5", "6", "7", "a\r\n\r\ndata: b\rid: c\n"}
	u.publish("shop.a", want[:4]...)
	u.publish("shop.b", want[4:]...)
	var got []string
	for i := range want {
		s = users[i%3].follow("shop.>?from=next", "Last-Event-ID", s.id)
		got = append(got, valueOf(t, s.expect("")))
		_ = s.body.Close()
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}

	s = users[2].follow("shop.>?last_event_id=" + s.id)
	u.publish("shop.a", "8")
	s.values("8")
	StopNode(t, nodes[2])
	s.expect("failure", "SHUTDOWN")
	u.publish("shop.b", "9")
	users[1].follow("shop.>?last_event_id=1", "Last-Event-ID", s.id).values("9")

	// A node without a majority tells an EventSource to come again, and others its status.
	StopNode(t, nodes[1])
	Eventually(t, "the node is cut off", nodes[0].CutOff)
	u.open("shop.>").expect("failure", "NOT_LEADER")
	u.do(503, "POST /v1/publish?subject=shop.a", `{"value":"v"}`).has(`"stored":[],"unknown":[[1,1]]`)
}

// If a partition cannot say where it ends, the node does not keep the client waiting in silence.
func TestEventsWithoutLeader(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "alone", Replicas: 1})
	at := slices.Index(nodes, LeaderOf(t, nodes, st))
	StopNode(t, nodes[at])
	visit(t, nodes[(at+1)%3]).open("alone?keepalive=1s").expect("failure", "does not say where reading begins")
}

func testGaps(t *testing.T, n *node.Node, u *user) {
	st := CreateOn(t, n, catalog.StreamSpec{Name: "gaps"})
	s := u.follow("gaps.mine?keepalive=100ms")
	old := s.id
	if event, data := s.block(); event != "" || data != "" || s.id != old {
		t.Errorf("the keep-alive is %q with %q and the id %s", event, data, s.id)
	}
	u.publish("gaps.other", "0", "1")
	u.publish("gaps.mine", "2", "3")
	s.values("2", "3")

	u.expire(n, st, 3)
	s = u.follow("gaps.mine", "Last-Event-ID", old)
	s.expect("gap", "OFFSET_RANGE", `"next_offset":3`, `"stream":"gaps","partition":0`)
	s.values("3")
}

func testMadeAnew(t *testing.T, n *node.Node, u *user) {
	none := u.follow("anew").id // no stream matches yet
	st := CreateOn(t, n, catalog.StreamSpec{Name: "anew"})
	u.publish("anew", "old 0", "old 1")
	s := u.follow("anew", "Last-Event-ID", none)
	s.values("old 0", "old 1")
	old := s.id
	Administer(t, n).Delete("anew")
	s.expect("gap", "UNKNOWN_STREAM", `"stream":"anew"}`)
	CreateOn(t, n, catalog.StreamSpec{Name: "anew"})
	u.publish("anew", "new 0")
	s.values("new 0")

	away := u.open("anew", "Last-Event-ID", old) // was not connected meanwhile
	away.expect("gap", "UNKNOWN_STREAM", `"stream":"anew"}`)
	away.expect("ready")
	away.values("new 0")

	// The id forgets a stream that cannot come back.
	if _, err := n.Catalog.PurgeStream(t.Context(), st.ID); err != nil {
		t.Fatal(err)
	}
	away = u.open("anew", "Last-Event-ID", away.id)
	away.expect("gap", "UNKNOWN_STREAM", `"stream":"anew"}`)
	away.expect("ready")
	u.publish("anew", "new 1")
	u.follow("anew?last_event_id=" + url.QueryEscape(away.id)).values("new 1")
}

func httpClients(n *node.Node) int {
	return len(n.Clients.Answer(n.Identity.Node, &roster.Query{Door: roster.HTTP, Limit: 100}, time.Now()).Clients)
}

func testSlowReader(t *testing.T, n *node.Node, u *user) {
	CreateOn(t, n, catalog.StreamSpec{Name: "slow"})
	for range 3 {
		u.do(200, "POST /v1/publish/slow", strings.Repeat("\x00", 900<<10)) // six times as long in JSON
	}
	u.transport.CloseIdleConnections()
	Eventually(t, "no client is connected", func() bool { return httpClients(n) == 0 })
	usual := n.Config().SlowConsumerTimeout
	reconfigure(t, n, func(c *env.Config) { c.SlowConsumerTimeout = 300 * time.Millisecond })
	defer reconfigure(t, n, func(c *env.Config) { c.SlowConsumerTimeout = usual })
	if got := u.send("GET /v1/events/slow?from=first", nil); got.StatusCode != 200 {
		t.Fatal(got.Status)
	}
	Eventually(t, "the node has closed the connection", func() bool { return httpClients(n) == 0 })
}

// After the restore of an older backup, new records have offsets that an id has passed.
func TestResumeAfterRestore(t *testing.T) {
	t.Parallel()
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	n, ctx := StartNode(t, t.TempDir()), t.Context()
	u := visit(t, n)
	s := u.follow("orders") // it learns of the stream by a record
	st := CreateOn(t, n, catalog.StreamSpec{Name: "orders"})
	u.publish("orders", "0")
	s.values("0")
	early := s.id
	u.publish("orders", "1")
	c, err := client.Connect(ctx, n.Addr().String())
	check(c, err)
	defer c.Close()
	got, err := c.FetchRuns(ctx, "orders", 0, 0)
	check(got, err)
	var backup []byte
	for _, run := range got.Runs {
		backup = run.AppendTo(backup)
	}
	u.publish("orders", "lost 2", "lost 3")
	s.values("1", "lost 2", "lost 3")
	late, unread, then := s.id, u.follow("orders").id, time.Now().UnixMilli()

	check(n.Catalog.PurgeStream(ctx, st.ID, catalog.WithForce()))
	Eventually(t, "the id is free", func() bool { return n.Catalog.State().Purged[st.ID] == nil && time.Now().UnixMilli() > then })
	CreateOn(t, n, catalog.StreamSpec{Name: "orders", Restoring: true, ID: st.ID})
	u.open("orders", "Last-Event-ID", late).expect("failure", "is being restored")
	check(Operator(n).Restore(ctx, api.Restore{Stream: st.ID, Runs: backup}))
	check(Operator(n).UpdateStream(ctx, "orders", catalog.StreamUpdate{Restored: true}, false))
	resume := func(id string) *source {
		return u.open("orders", "Last-Event-ID", id).rewound(`"next_offset":2`)
	}
	beyondEnd := resume(late)
	u.publish("orders", "2", "3", "4")
	for _, s := range []*source{beyondEnd, resume(late), resume(unread)} {
		s.values("2", "3")
		u.follow("orders", "Last-Event-ID", s.id).values("4")
	}
	u.follow("orders", "Last-Event-ID", early).values("1", "2")
}

// The id of an event has the times of its position, also before the first record.
func TestEventIDHasTimes(t *testing.T) {
	t.Parallel()
	u := visit(t, StartNode(t, t.TempDir()))
	s := u.follow("orders")
	u.publish("orders", "0")
	s.values("0")
	for _, id := range []string{s.id, u.follow("orders").id} {
		if got := strings.Count(id, ":"); got != 4 {
			t.Errorf("the id %s has %d colons, want 4", id, got)
		}
	}
	u.publish("orders", "1")
	u.follow("orders", "Last-Event-ID", s.id).values("1")
}

// rewound expects the events ready and gap. Their order depends on how long the check of the id takes.
func (s *source) rewound(to string) *source {
	s.t.Helper()
	if event, data := s.block(); event == "ready" {
		s.expect("gap", "was restored", to)
	} else {
		answer{t: s.t, body: event + data}.has("gap{", "was restored", to)
		s.expect("ready")
	}
	return s
}

// The catalog of a copied directory shows no restore.
func TestResumeInCopyOfDirectory(t *testing.T) {
	t.Parallel()
	dir, copied := t.TempDir(), t.TempDir()
	n := StartNode(t, dir)
	CreateOn(t, n, catalog.StreamSpec{Name: "orders"})
	visit(t, n).publish("orders.eu", "0")
	StopNode(t, n)
	if err := os.CopyFS(copied, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	n = StartNode(t, dir)
	u := visit(t, n)
	s := u.follow("orders.eu")
	early := s.id
	u.publish("orders.eu", "lost 1", "lost 2", "lost 3")
	s.values("lost 1", "lost 2", "lost 3")
	StopNode(t, n)

	u = visit(t, StartNode(t, copied))
	u.publish("orders.us", "1")
	u.publish("orders.eu", "2", "3", "4")
	s = u.open("orders.eu", "Last-Event-ID", s.id).rewound(`"next_offset":2`)
	s.values("2", "3", "4")
	u.follow("orders.eu", "Last-Event-ID", early).values("2", "3", "4")
}

// A stream of another cluster, such as that of a mirror, can have the id of the reader's stream.
func TestResumeAtOtherCluster(t *testing.T) {
	t.Parallel()
	start := func(streams ...string) *user {
		n := StartNode(t, t.TempDir())
		u := visit(t, n)
		for _, stream := range streams {
			CreateOn(t, n, catalog.StreamSpec{Name: stream})
			u.publish(stream, stream)
		}
		return u
	}
	other := start("shop.refunds", "shop.orders")
	id := start("shop.orders").follow("shop.>").id
	other.publish("shop.orders", "new")
	other.follow("shop.>", "Last-Event-ID", id).values("shop.refunds", "new")
}

// The original of a stream and its copy both take records. The reader stays at the original, and moves only later.
func TestResumeAtDivergedCopy(t *testing.T) {
	t.Parallel()
	for name, mirror := range map[string]*catalog.Mirror{"backup": nil, "mirror": {Source: "original"}} {
		t.Run(name, func(t *testing.T) {
			check := func(_ any, err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			tick := func() {
				then := time.Now()
				Eventually(t, "the next millisecond", func() bool { return time.Since(then) > time.Millisecond })
			}
			original, copied, ctx := StartNode(t, t.TempDir()), StartNode(t, t.TempDir()), t.Context()
			there, here := visit(t, original), visit(t, copied)
			s := there.follow("orders")
			CreateOn(t, original, catalog.StreamSpec{Name: "orders"})
			if mirror == nil {
				there.publish("orders", "0")
			}
			tick()
			st := CreateOn(t, copied, catalog.StreamSpec{Name: "orders", Restoring: true, Mirror: mirror})
			if tick(); mirror != nil { // only a mirror has records that are newer than itself
				there.publish("orders", "0")
			}
			c, err := client.Connect(ctx, original.Addr().String())
			check(c, err)
			defer c.Close()
			got, err := c.FetchRuns(ctx, "orders", 0, 0)
			check(got, err)
			check(Operator(copied).Restore(ctx, api.Restore{Stream: st.ID, Runs: got.Runs[0].AppendTo(nil)}))
			tick()
			check(Operator(copied).UpdateStream(ctx, "orders", catalog.StreamUpdate{Restored: true}, false))

			here.publish("orders", "1", "2", "3")
			here.follow("orders", "Last-Event-ID", there.follow("orders").id).values("1", "2", "3")
			there.publish("orders", "other 1", "other 2")
			s.values("0", "other 1", "other 2")
			for _, id := range []string{s.id, there.follow("orders").id} {
				moved := here.open("orders", "Last-Event-ID", id).rewound(`"next_offset":1`)
				moved.values("1", "2")
				here.follow("orders", "Last-Event-ID", moved.id).values("3")
			}

			standby := StartNode(t, t.TempDir()) // with the same records as the copy
			CreateOn(t, standby, catalog.StreamSpec{Name: "orders"})
			visit(t, standby).publish("orders", "0", "1", "2")
			here.follow("orders", "Last-Event-ID", visit(t, standby).follow("orders").id).values("3")
		})
	}
}

// The leader's clock differs from that of the node that makes the ids.
func TestResumeSkipsNothingWithClockSkew(t *testing.T) {
	t.Parallel()
	for _, skew := range []time.Duration{-time.Hour, time.Hour} {
		n := StartNode(t, t.TempDir(), func(c *env.Config) { c.Clock = func() time.Time { return time.Now().Add(skew) } })
		CreateOn(t, n, catalog.StreamSpec{Name: "orders"})
		u := visit(t, n)
		u.publish("orders", "old")
		unread := u.follow("orders?from=next").id
		u.publish("orders", "a", "b")
		s := u.open("orders", "Last-Event-ID", unread)
		if skew > 0 { // the old record seems newer than the id
			s.rewound("at offset 0").values("old")
		} else {
			s.expect("ready")
		}
		s.values("a")
		u.follow("orders", "Last-Event-ID", s.id).values("b")
	}
}

// A partition that is down stops no other. Its position is checked when it is back, however often the client resumes.
func TestResumeWhilePartitionIsDown(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "orders", Partitions: 3, Replicas: 1})
	down := slices.Index(nodes, LeaderOf(t, nodes, st))
	other := nodes[(down+1)%3]
	u := visit(t, other)
	c, err := client.Connect(t.Context(), other.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	put := func(partition uint32, values ...string) {
		for _, v := range values {
			m := client.Message{Subject: "orders", Value: []byte(v), Placement: client.ToPartition(partition)}
			if _, err := c.Publish(Short(t), m); err != nil {
				t.Fatal(err)
			}
		}
	}
	empty, then := u.follow("orders").id, time.Now().UnixMilli()
	Eventually(t, "the id is older than the records", func() bool { return time.Now().UnixMilli() > then })
	put(0, "a", "b")
	put(1, "c")
	StopNode(t, nodes[down])
	var readers []*source
	for _, offset := range []string{"1", "2", "3"} { // it had so many records that partition 0 has lost
		s := u.follow("orders", "Last-Event-ID", strings.Replace(empty, ":0,", ":"+offset+",", 1))
		s.values("c")
		readers = append(readers, s, u.follow("orders", "Last-Event-ID", s.id))
	}
	StartNode(t, nodes[down].Disk.Data.Dir, InCluster(other))
	for _, s := range readers {
		s.expect("gap", "was restored", "at offset 0", `"partition":`)
		s.values("a", "b")
	}
	put(0, "d")
	u.follow("orders", "Last-Event-ID", readers[0].id).values("d")
}
