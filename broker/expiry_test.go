package broker

import (
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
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
	configure := func(c *Config) { c.Clock, c.KeepInterval = clock, time.Hour }
	n := startNode(t, dir, configure)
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
	stopNode(t, n)
	ahead.Add(int64(2 * time.Hour))
	n = startNode(t, dir, configure)
	c = connect()
	stored := func(stream string) (all []string) {
		t.Helper()
		part := n.partitions.all()[partKey{n.catalog.State().Stream(stream).ID, 0}]
		ahead.Add(int64(expiryInterval))
		n.expireRecords(part, clock())
		r := part.raft.Reader(part.raft.LogStart())
		defer r.Close()
		for r.Position() < part.raft.HighWatermark() {
			entries, err := r.Next(part.raft.HighWatermark(), 1<<20)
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
	eventually(t, "expired records leave the disk", func() bool { return slices.Equal(stored("cache"), []string{"for ever", "two days"}) })
	eventually(t, "all records leave the disk", func() bool { return len(stored("short")) == 0 })
	if _, start := read("short"); start != 0 {
		t.Errorf("the log starts at %d, so consumers that have not read the records get an error", start)
	}
	if _, err := c.KV("kv").Get(ctx, "a"); !errors.Is(err, client.ErrUnknownKey) {
		t.Errorf("after a restart: %v", err)
	}
}
