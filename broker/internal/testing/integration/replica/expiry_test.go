//go:build sim || faults

package replica_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// Nobody gets a record after its time to live. Later the node removes it.
func TestRecordsExpire(t *testing.T) {
	t.Parallel()
	var ahead atomic.Int64
	clock := func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
	dir := t.TempDir()
	configure := func(c *env.Config) { c.Clock, c.KeepInterval = clock, time.Hour }
	n := StartNode(t, dir, configure)
	ctx := t.Context()
	connect := func() *client.Client {
		t.Helper()
		c, err := client.Connect(ctx, n.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}
	c := connect()
	for _, cfg := range []client.StreamConfig{{Name: "cache"}, {Name: "short"}, {Name: "kv", KeepLatest: 3}} {
		if _, err := c.CreateStream(ctx, cfg); err != nil {
			t.Fatal(err)
		}
	}
	publish := func(stream, value string, ttl time.Duration) {
		t.Helper()
		if _, err := c.Publish(ctx, client.Message{Subject: stream, Value: []byte(value), TTL: ttl}); err != nil {
			t.Fatal(err)
		}
	}
	read := func(stream string) (values []string, start uint64) {
		t.Helper()
		got, err := c.Fetch(ctx, stream, 0)
		if err != nil {
			t.Fatal(err)
		}
		for _, r := range got.Records {
			values = append(values, string(r.Value))
		}
		return values, got.LogStart
	}
	must := func(_ uint64, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	publish("cache", "for ever", 0)
	publish("cache", "a minute", time.Minute)
	publish("cache", "two days", 48*time.Hour)
	publish("short", "a minute", time.Minute)
	kv := c.KV("kv")
	must(kv.Put(ctx, "a", []byte("old")))
	must(kv.Put(ctx, "a", []byte("new"), client.TTL(time.Minute)))
	must(kv.Create(ctx, "lock", []byte("mine"), client.TTL(time.Minute)))
	if _, err := kv.Create(ctx, "lock", []byte("yours")); !errors.Is(err, client.ErrKeyChanged) {
		t.Error(err)
	}
	if got, _ := read("cache"); !slices.Equal(got, []string{"for ever", "a minute", "two days"}) {
		t.Errorf("at first there are %q", got)
	}

	ahead.Add(int64(2 * time.Minute))
	if got, _ := read("cache"); !slices.Equal(got, []string{"for ever", "two days"}) {
		t.Errorf("after two minutes there are %q", got)
	}
	if e, err := kv.Get(ctx, "a"); !errors.Is(err, client.ErrUnknownKey) {
		t.Errorf("an expired key has %q, %v", e.Value, err)
	}
	must(kv.Create(ctx, "lock", []byte("yours")))
	q, err := c.Queue(ctx, "workers", "cache")
	if err != nil {
		t.Fatal(err)
	}
	var worked []string
	for d, err := range q.All(ctx) {
		if err != nil {
			t.Fatal(err)
		}
		if worked = append(worked, string(d.Value)); len(worked) == 2 {
			break
		}
	}
	if err := q.Close(); err != nil || !slices.Equal(worked, []string{"for ever", "two days"}) {
		t.Errorf("a queue gives out %q, %v", worked, err)
	}

	// After a restart, the partitions still know that they have records that expire.
	StopNode(t, n)
	ahead.Add(int64(2 * time.Hour))
	n = StartNode(t, dir, configure)
	c = connect()
	stored := func(stream string) (all []string) {
		t.Helper()
		part := n.Replicas.Partitions.All()[replica.Key{Stream: n.Catalog.State().Stream(stream).ID, Number: 0}]
		ahead.Add(int64(replica.ExpiryInterval))
		n.Replicas.ExpireRecords(part, clock())
		r := part.Raft.Reader(part.Raft.LogStart())
		defer r.Close()
		for r.Position() < part.Raft.HighWatermark() {
			entries, err := r.Next(part.Raft.HighWatermark(), 1<<20)
			if err != nil {
				t.Fatal(err)
			}
			for _, e := range entries {
				if err := raft.Records(e, func(_ storage.Offset, r *wire.Record) { all = append(all, string(r.Value)) }); err != nil {
					t.Fatal(err)
				}
			}
		}
		return all
	}
	Eventually(t, "expired records leave the disk", func() bool { return slices.Equal(stored("cache"), []string{"for ever", "two days"}) })
	Eventually(t, "all records leave the disk", func() bool { return len(stored("short")) == 0 })
	if _, start := read("short"); start != 0 {
		t.Errorf("the log starts at %d, so consumers that have not read the records get an error", start)
	}
	if _, err := c.KV("kv").Get(ctx, "a"); !errors.Is(err, client.ErrUnknownKey) {
		t.Errorf("after a restart: %v", err)
	}
}

// After the newest value of a key has expired, each kind of reader ends with a deletion, and not with the value before.
func TestExpiredValueIsDeletion(t *testing.T) {
	t.Parallel()
	var ahead atomic.Int64
	n := StartNode(t, t.TempDir(), ServeNATS, func(c *env.Config) {
		c.Clock, c.KeepInterval = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }, time.Hour
	})
	ctx := t.Context()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	c, err := client.Connect(ctx, n.Addr().String())
	must(err)
	defer c.Close()
	_, err = c.CreateStream(ctx, client.StreamConfig{Name: "codes", KeepLatest: 3})
	must(err)
	for _, m := range []client.Message{
		{Subject: "codes", Key: []byte("anna"), Value: []byte("old")},
		{Subject: "codes", Key: []byte("anna"), Value: []byte("new"), TTL: time.Minute},
		{Subject: "codes.bob", Value: []byte("old")},
		{Subject: "codes.bob", Value: []byte("new"), TTL: time.Minute},
		{Subject: "codes", Key: []byte("zoe"), Value: []byte("stays"), TTL: time.Hour},
	} {
		_, err := c.Publish(ctx, m)
		must(err)
	}
	ahead.Add(int64(2 * time.Minute))

	want := []string{"0 anna old false", "1 anna  true", "2  old false", "3   true", "4 zoe stays false"}
	var got []string
	add := func(r *client.Record, err error) (more bool) {
		t.Helper()
		must(err)
		_, deleted := r.Header(wire.DeletedHeader)
		got = append(got, fmt.Sprintf("%d %s %s %v", r.Offset, r.Key, r.Value, deleted))
		return r.Offset < 4
	}
	check := func(reader string) {
		t.Helper()
		if slices.Sort(got); !slices.Equal(got, want) {
			t.Errorf("%s gets %q", reader, got)
		}
		got = nil
	}
	fetch := func(stream string) {
		t.Helper()
		all, err := c.Fetch(ctx, stream, 0)
		must(err)
		for i := range all.Records {
			add(&all.Records[i], nil)
		}
	}
	fetch("codes")
	check("a fetch")
	sub, err := c.Subscribe(ctx, ">", client.FromFirst())
	must(err)
	for r, err := range sub.CatchUp(ctx) {
		add(&r, err)
	}
	must(sub.Close())
	check("a subscription")
	q, err := c.Queue(ctx, "workers", ">")
	must(err)
	for d, err := range q.All(ctx) {
		must(err)
		add(&d.Record, nil)
		if d.Ack(); len(got) == len(want) {
			break
		}
	}
	must(q.Close())
	check("a queue")
	if r, err := ReplicaOn(t, n, n.Catalog.State().Stream("codes")).Record(1, 0); err != nil || len(r.Value) > 0 {
		t.Errorf("a dead letter would be a copy of %+v, %v", r, err)
	}
	for e, err := range c.KV("codes").Watch(ctx) {
		if err != nil || e.Key != "zoe" {
			t.Errorf("a watch begins with %+v, %v", e, err)
		}
		break
	}

	nc := ConnectNATS(t, n, "", nil)
	nc.Expect("PONG")
	for range 2 {
		var answer NatsError
		if nc.Ask("$JS.API.STREAM.MSG.GET.codes", `{"last_by_subj":"codes.bob"}`, &answer); answer.Error.Number != 10037 {
			t.Errorf("a NATS client finds a last message: %+v", answer)
		}
	}
	nc.Say("SUB " + nc.Inbox + ".watch 2\r\n")
	body := fmt.Sprintf(`{"config":{"deliver_subject":"%s.watch","deliver_policy":"last_per_subject","filter_subject":"codes.bob","ack_policy":"none"}}`, nc.Inbox)
	nc.Say(fmt.Sprintf("PUB $JS.API.CONSUMER.CREATE.codes %s %d\r\n%s\r\n", nc.Inbox, len(body), body))
	_, first := nc.Message() // the answer and the message come in either order
	if _, second := nc.Message(); !strings.Contains(first+second, "KV-Operation: DEL") {
		t.Errorf("a NATS watcher gets %q and %q", first, second)
	}
	creator := ConnectNATS(t, n, "", nil)
	creator.Expect("PONG")
	head := "NATS/1.0\r\nNats-Expected-Last-Subject-Sequence: 0\r\n\r\n"
	runs, err := c.FetchRuns(ctx, "codes", 0, 0) // as a backup does
	must(err)
	creator.Say(fmt.Sprintf("HPUB codes.bob %s %d %[2]d\r\n%s\r\n", creator.Inbox, len(head), head))
	if _, answer := creator.Message(); !strings.Contains(answer, `"seq":6`) {
		t.Errorf("a NATS client cannot create the key again: %s", answer)
	}

	restored := CreateOn(t, n, catalog.StreamSpec{Name: "copy", KeepLatest: 3, Restoring: true})
	request := api.Restore{Stream: restored.ID, End: runs.Next}
	for _, run := range runs.Runs {
		var renamed []byte
		for rest := run.Batches; len(rest) > 0; {
			b, err := wire.ParseBatch(rest)
			must(err)
			renamed, err = wire.AppendRenamed(renamed, &b, func([]byte) string { return "copy" })
			must(err)
			rest = rest[len(b.Bytes):]
		}
		run.Batches = renamed
		request.Runs = run.AppendTo(request.Runs)
	}
	Eventually(t, "the records are restored", func() bool { _, err := Operator(n).Restore(ctx, request); return err == nil })
	fetch("copy")
	check("a reader of a restored backup")
	if e, err := c.KV("copy").Get(ctx, "anna"); !errors.Is(err, client.ErrUnknownKey) {
		t.Errorf("after a restore the key has %q, %v", e.Value, err)
	}
}

// A watch that has yielded a value tells when that expires, by the clock of the node.
func TestWatchTellsOfExpiry(t *testing.T) {
	t.Parallel()
	var now atomic.Int64
	now.Store(time.Now().Add(-time.Hour).UnixMilli()) // by the clock of the client, all values have expired at once
	n := StartNode(t, t.TempDir(), func(c *env.Config) {
		c.Clock, c.KeepInterval = func() time.Time { return time.UnixMilli(now.Load()) }, time.Hour
	})
	ctx, cancel := context.WithTimeout(t.Context(), Patience)
	defer cancel()
	c, err := client.Connect(ctx, n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	CreateOn(t, n, catalog.StreamSpec{Name: "locks", KeepLatest: 1})
	kv := c.KV("locks")
	put := func(key, value string, ttl time.Duration) {
		t.Helper()
		if _, err := kv.Put(ctx, key, []byte(value), client.TTL(ttl)); err != nil {
			t.Fatal(err)
		}
	}
	next, stop := iter.Pull2(kv.Watch(ctx))
	defer stop()
	expect := func(want string) {
		t.Helper()
		if e, err, _ := next(); err != nil || fmt.Sprintf("%d %s=%s %v", e.Revision, e.Key, e.Value, e.Deleted) != want {
			t.Fatalf("the watch yields %+v, %v, want %s", e, err, want)
		}
	}
	put("a", "mine", time.Minute)
	expect("0 a=mine false")
	put("a", "for ever", 0)
	expect("1 a=for ever false")
	put("b", "mine", time.Minute)
	expect("2 b=mine false")
	put("c", "mine", 10*time.Minute)
	expect("3 c=mine false")
	now.Add(2 * time.Minute.Milliseconds())
	expect("2 b= true")
	put("d", "later", 0)
	expect("4 d=later false")
	now.Add(10 * time.Minute.Milliseconds())
	expect("3 c= true")
}
