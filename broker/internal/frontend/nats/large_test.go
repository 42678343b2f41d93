package nats_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

func maxPayload(bytes int64) func(*env.Config) {
	return func(c *env.Config) { ServeNATS(c); c.NATSMaxPayload = bytes }
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func natsGo(t *testing.T, n *node.Node) (*nats.Conn, jetstream.JetStream) {
	nc := must(nats.Connect(n.NATS.Addr().String(), nats.NoReconnect(), nats.Timeout(Patience)))
	t.Cleanup(nc.Close)
	return nc, must(jetstream.New(nc, jetstream.WithDefaultTimeout(Patience)))
}

func noise(size int) []byte {
	b := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b)
	return b
}

func largeIsFree(t *testing.T, nodes ...*node.Node) {
	t.Helper()
	for _, n := range nodes {
		Eventually(t, "the memory is given back", func() bool { return n.Memory.LargeOut.Used()+n.Memory.LargeTransit.Used() == 0 })
	}
}

// fill takes all memory of a line.
func fill(t *testing.T, l *memory.Line) (release func()) {
	r := l.Hold(int(l.Limit()))
	t.Cleanup(r.Release)
	return r.Release
}

// The first node leads the stream. Only the second one, which has the publisher, has a higher max_payload.
func TestLargeMessagesInCluster(t *testing.T) {
	t.Parallel()
	started := 0
	nodes := StartCluster(t, 3, ServeNATS, readsDisk, func(c *env.Config) {
		if started++; started == 2 {
			c.NATSMaxPayload = wire.MaxRecord
		}
	})
	for _, n := range nodes {
		Eventually(t, "the nodes have their routes", func() bool { return n.NATS.Routes() == 2 })
	}
	ctx, value := t.Context(), noise(3<<20)
	nc, js := natsGo(t, nodes[1])
	must(js.CreateStream(ctx, jetstream.StreamConfig{Name: "s", Subjects: []string{"s.>"}, Replicas: 3, AllowDirect: true}))
	rc, reader := natsGo(t, nodes[2])
	plain, core := must(rc.SubscribeSync("s.>")), must(rc.SubscribeSync("core"))
	must(0, rc.Flush())
	same := func(what string, got, want []byte) {
		t.Helper()
		if !bytes.Equal(got, want) {
			t.Fatalf("%s has %d bytes, want %d others", what, len(got), len(want))
		}
	}

	largest := noise(wire.MaxRecord)
	must(0, nc.Publish("core", largest))
	same("a core message", must(core.NextMsg(Patience)).Data, largest)

	want := [][]byte{[]byte("first"), value, value[:1<<20], value[1:], []byte("last")}
	for i, data := range want {
		var expects []jetstream.PublishOpt
		if i == 3 { // it goes over a link
			expects = append(expects, jetstream.WithExpectLastMsgID("2"))
		}
		must(js.Publish(ctx, fmt.Sprint("s.", i), data, append(expects, jetstream.WithMsgID(fmt.Sprint(i)))...))
	}
	s := must(reader.Stream(ctx, "s"))
	pull := must(s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "d", AckWait: time.Hour})) // the test sends no acks
	ordered := must(must(s.OrderedConsumer(ctx, jetstream.OrderedConsumerConfig{})).Messages())
	defer ordered.Stop()
	old := must(rc.JetStream(nats.MaxWait(Patience)))
	push := must(old.SubscribeSync("s.>", nats.OrderedConsumer()))
	for i, data := range want {
		same("a new record", must(plain.NextMsg(Patience)).Data, data)
		m := must(pull.Next())
		if i == 1 {
			must(0, m.Nak())
			m = must(pull.Next())
		}
		same("a pulled message", m.Data(), data)
		same("an ordered message", must(ordered.Next()).Data(), data)
		same("a pushed message", must(push.NextMsg(Patience)).Data, data)
		same("a direct get", must(s.GetMsg(ctx, uint64(i+1))).Data, data)
		same("a get", must(old.GetMsg("s", uint64(i+1))).Data, data)
	}
	filtered := must(s.CreateConsumer(ctx, jetstream.ConsumerConfig{FilterSubjects: []string{"s.0", "s.4"}, AckWait: time.Hour}))
	same("the first match", must(filtered.Next()).Data(), want[0])
	same("the second match", must(filtered.Next()).Data(), want[4])
	largeIsFree(t, nodes...)
}

func TestLargeValuesAndObjects(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), maxPayload(4<<20))
	ctx, value := t.Context(), noise(3<<20)
	_, js := natsGo(t, n)
	kv := must(js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "b", History: 2, MaxValueSize: 3<<20 + 100}))
	watch := must(kv.Watch(ctx, "k", jetstream.UpdatesOnly()))
	must(kv.Update(ctx, "k", value, must(kv.Create(ctx, "k", value))))
	for i, e := range append(must(kv.History(ctx, "k")), must(kv.Get(ctx, "k")), <-watch.Updates(), <-watch.Updates()) {
		if !bytes.Equal(e.Value(), value) {
			t.Errorf("entry %d has %d bytes", i, len(e.Value()))
		}
	}
	if _, err := kv.Put(ctx, "k", noise(3<<20+101)); !strings.Contains(fmt.Sprint(err), "max_msg_size") {
		t.Errorf("a value above max_value_size gets %v", err)
	}
	objects := must(js.CreateObjectStore(ctx, jetstream.ObjectStoreConfig{Bucket: "o"}))
	must(objects.Put(ctx, jetstream.ObjectMeta{Name: "x", Opts: &jetstream.ObjectMetaOptions{ChunkSize: 5 << 19}}, bytes.NewReader(value)))
	if !bytes.Equal(must(objects.GetBytes(ctx, "x")), value) {
		t.Error("the object differs")
	}
	largeIsFree(t, n)
}

func TestMaxMsgSizeSetsRecordLimit(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), maxPayload(8<<20))
	ctx := t.Context()
	_, js := natsGo(t, n)
	set := func(name string, asked, reported int32, limit wire.RecordLimit) {
		t.Helper()
		config := jetstream.StreamConfig{Name: name, MaxMsgSize: asked}
		got := must(js.CreateOrUpdateStream(ctx, config)).CachedInfo().Config.MaxMsgSize
		if has := n.Catalog.State().Stream(name).RecordLimit; got != reported || has != limit {
			t.Errorf("max_msg_size %d is reported as %d, with the limit %d; want %d and %d", asked, got, has, reported, limit)
		}
		must(js.CreateStream(ctx, config)) // it is the same stream
	}
	set("s", -1, -1, 8<<20)
	set("s", 100, 100, 100)
	set("s", 64<<20, 16<<20, 16<<20)
	set("s", -1, -1, 8<<20)

	must(Operator(n).UpdateStream(ctx, "s", catalog.StreamUpdate{RecordLimit: new(wire.RecordLimit(2 << 20))}, false))
	set("s", -1, 2<<20, 2<<20)
	set("s", -1, 2<<20, 2<<20)

	notes := must(jsapi.RestoredNotes(`{"name":"old","max_msg_size":4194304}`)) // as version 0.2.0 has stored it
	CreateOn(t, n, catalog.StreamSpec{Name: "old", Subjects: []string{"old"}, Notes: notes})
	set("old", 4<<20, 4<<20, 0)
	if _, err := js.Publish(ctx, "old", noise(2<<20)); !strings.Contains(fmt.Sprint(err), "max_record_bytes") {
		t.Errorf("a large message gets %v", err)
	}
	set("old", 5<<20, 5<<20, 5<<20)

	// The backups and mirrors of version 0.2.0 copy the note, but not the limit.
	set("low", 100, 100, 100)
	notes = must(jsapi.RestoredNotes(jsapi.SavedSettings(n.Catalog.State().Stream("low"))))
	CreateOn(t, n, catalog.StreamSpec{Name: "copy", Subjects: []string{"copy"}, Notes: notes})
	if _, err := js.Publish(ctx, "copy", noise(101)); !strings.Contains(fmt.Sprint(err), "max_msg_size of the stream is 100") {
		t.Errorf("a message above the limit of the copy gets %v", err)
	}
}

// The node adds headers to some messages, and writes markers.
func TestLowMaxMsgSizeCountsOnlyClientBytes(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), ServeNATS)
	ctx := t.Context()
	_, js := natsGo(t, n)
	s := must(js.CreateStream(ctx, jetstream.StreamConfig{Name: "s", MaxMsgSize: 4, MaxAge: 100 * time.Millisecond, SubjectDeleteMarkerTTL: time.Hour}))
	must(js.Publish(ctx, "s", []byte("1234")))
	Eventually(t, "the marker is stored", func() bool { return must(s.Info(ctx)).State.LastSeq == 2 })
}

func TestLargeMessagesWaitForMemory(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), maxPayload(8<<20))
	ctx, value := t.Context(), noise(3<<20)
	_, js := natsGo(t, n)
	s := must(js.CreateStream(ctx, jetstream.StreamConfig{Name: "s", MaxMsgSize: 3 << 20}))

	release := fill(t, &n.Memory.LargeTransit)
	_, err := js.Publish(ctx, "s", noise(3<<20+1)) // it needs no memory
	if e, _ := errors.AsType[*jetstream.APIError](err); e == nil || e.ErrorCode != jetstream.JSErrCodeStreamMessageExceedsMaximum {
		t.Fatalf("a message above the limit gets %v", err)
	}
	stored := make(chan error)
	go func() { _, err := js.Publish(ctx, "s", value); stored <- err }()
	Eventually(t, "the publisher waits", n.Memory.LargeTransit.Crowded)
	_, other := natsGo(t, n)
	must(other.Publish(ctx, "s", []byte("small")))
	release()
	must(0, <-stored)

	release = fill(t, &n.Memory.LargeOut)
	batch := must(must(s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "d"})).FetchNoWait(2))
	Eventually(t, "the consumer waits", n.Memory.LargeOut.Crowded)
	release()
	var sizes []int
	for m := range batch.Messages() {
		sizes = append(sizes, len(m.Data()))
	}
	if !slices.Equal(sizes, []int{len("small"), len(value)}) {
		t.Errorf("the consumer gets %v", sizes)
	}
	largeIsFree(t, n)
}

func TestStalledClientsGiveUpLargeMemory(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), maxPayload(wire.MaxRecord), smallNode, func(c *env.Config) { c.FrameTimeout, c.SlowConsumerTimeout = 8*time.Second, 8*time.Second })
	ctx, cancel := context.WithTimeout(t.Context(), Patience)
	defer cancel()
	_, js := natsGo(t, n)
	s := must(js.CreateStream(ctx, jetstream.StreamConfig{Name: "s", AllowDirect: true}))

	holderAt(t, n).Say(fmt.Sprintf("PUB s %d\r\n", wire.MaxRecord))
	Eventually(t, "the publisher has memory", func() bool { return n.Memory.LargeTransit.Used() > 0 })
	must(js.Publish(ctx, "s", noise(wire.MaxRecord)))

	stalled := holderAt(t, n)
	stalled.Say("PUB $JS.API.DIRECT.GET.s.s " + stalled.Inbox + " 0\r\n\r\n")
	stalled.Line()
	must(s.GetMsg(ctx, 1))
	if frame, unread := n.Closures[env.ClosedFrame].Load(), n.Closures[env.ClosedConsumer].Load(); frame != 1 || unread != 1 {
		t.Errorf("the node has closed %d publishers and %d readers", frame, unread)
	}
	largeIsFree(t, n)
}

func TestMaxPayloadNamesSetting(t *testing.T) {
	t.Parallel()
	h := holderAt(t, StartNode(t, t.TempDir(), maxPayload(2<<20)))
	h.Say(fmt.Sprintf("PUB a %d\r\n", 2<<20+1))
	h.Expect("-ERR 'Maximum Payload Violation: the limit is 2097152 bytes, see the node setting nats.max-payload'")
}

// The second message is sent while the first request is open, and then fills the window alone.
func TestFlowControlAfterLargeMessage(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), maxPayload(4<<20))
	nc, js := natsGo(t, n)
	must(js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "s"}))
	for _, size := range []int{3 << 19, 3 << 20, 1} {
		must(js.Publish(t.Context(), "s", make([]byte, size)))
	}
	sub := must(must(nc.JetStream(nats.MaxWait(Patience))).SubscribeSync("s", nats.EnableFlowControl(), nats.IdleHeartbeat(time.Hour)))
	Eventually(t, "two messages have arrived", func() bool { count, _, _ := sub.Pending(); return count == 2 })
	for range 3 {
		must(sub.NextMsg(Patience))
	}
}

// These requests only look at a large record, so slow readers must not hold them up.
func TestLooksAtLargeMessagesDoNotWaitForReaders(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), maxPayload(8<<20))
	ctx := t.Context()
	_, js := natsGo(t, n)
	s := must(js.CreateStream(ctx, jetstream.StreamConfig{Name: "s"}))
	must(js.Publish(ctx, "s", noise(3<<20), jetstream.WithMsgID("large")))
	stored := must(s.GetMsg(ctx, 1)).Time

	release := fill(t, &n.Memory.LargeOut)
	if state := must(s.Info(ctx)).State; !state.FirstTime.Equal(stored) || !state.LastTime.Equal(stored) {
		t.Errorf("the stream has messages from %v to %v, want %v", state.FirstTime, state.LastTime, stored)
	}
	if _, err := js.Publish(ctx, "s", nil, jetstream.WithExpectLastMsgID("large")); err != nil {
		t.Errorf("a publish after the expected message gets %v", err)
	}
	release()
	largeIsFree(t, n)
}
