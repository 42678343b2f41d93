package kafka_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/replica/latest"
	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/interop/kafkarecord"
	"github.com/tidewire/tidewire/proto/wire"
)

// bucket is a KV bucket with four partitions, for native and Kafka clients.
type bucket struct {
	t     *testing.T
	n     *node.Node
	st    *catalog.Stream
	ahead atomic.Int64 // of the node's clock
}

func newBucket(t *testing.T, restoring bool) *bucket {
	b := &bucket{t: t}
	b.n = loneNode(t, func(c *env.Config) {
		c.Clock = func() time.Time { return time.Now().Add(time.Duration(b.ahead.Load())) }
	})
	b.st = nodetest.CreateOn(t, b.n, catalog.StreamSpec{Name: "users", Partitions: 4, KeepLatest: 3, Restoring: restoring})
	return b
}

func (b *bucket) must(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

func (b *bucket) connect() *client.KV {
	c, err := client.Connect(b.t.Context(), b.n.Address)
	b.must(err)
	b.t.Cleanup(func() { _ = c.Close() })
	return c.KV("users")
}

// beside returns the partition that is shift after the one of native clients.
func beside(key string, shift uint32) uint32 {
	return (wire.PartitionOf("", []byte(key), 4) + shift) % 4
}

// produce stores a record in a millisecond of its own.
func (b *bucket) produce(shift uint32, r kmsg.Record) {
	b.t.Helper()
	b.ahead.Add(int64(time.Millisecond))
	req := produceRequest("users", sealed(batchOf(r)))
	req.Topics[0].Partitions[0].Partition = int32(beside(string(r.Key), shift))
	told := askRaw[*kmsg.ProduceResponse](dialRaw(b.t, b.n), req).Topics[0].Partitions[0]
	wantCode(b.t, told.ErrorCode, told.ErrorMessage, nil, "")
	b.ahead.Add(int64(time.Millisecond))
}

// has checks the value of the key "k" with Get, Keys and Watch. "" is no value; then a later key must have one.
func (b *bucket) has(want string) (revision uint64) {
	b.t.Helper()
	kv, ctx := b.connect(), nodetest.Short(b.t)
	e, err := kv.Get(ctx, "k")
	if string(e.Value) != want || errors.Is(err, client.ErrUnknownKey) != (want == "") {
		b.t.Fatalf("Get: %q, %v; want %q", e.Value, err, want)
	}
	if keys, err := kv.Keys(ctx); err != nil || slices.Contains(keys, "k") != (want != "") {
		b.t.Fatalf("Keys: %q, %v; want the value %q", keys, err, want)
	}
	for first, err := range kv.Watch(ctx) {
		if err != nil || (first.Key == "k") != (want != "") || want != "" && first.Revision != e.Revision {
			b.t.Fatalf("Watch: %+v, %v; want %+v", first, err, e)
		}
		break
	}
	return e.Revision
}

func TestKeyOfBothProtocols(t *testing.T) {
	b, ctx := newBucket(t, false), t.Context()
	kv := b.connect()
	first, err := kv.Put(ctx, "k", []byte("native"))
	b.must(err)
	if nodetest.ReplicaOn(t, b.n, b.st).Scattered() {
		t.Fatal("a native bucket is scattered")
	}
	b.produce(1, keyed("k", "kafka")) // at the same offset
	b.produce(1, keyed("z", "last"))
	if _, err := kv.Update(ctx, "k", []byte("lost"), first); !errors.Is(err, client.ErrKeyChanged) {
		t.Fatalf("Update of a replaced value: %v", err)
	}
	if _, err := kv.Create(ctx, "z", nil); !errors.Is(err, client.ErrKeyChanged) {
		t.Fatalf("Create of a key that has a value: %v", err)
	}
	var racing sync.WaitGroup
	var won atomic.Uint64
	revision := b.has("kafka")
	for range 8 {
		racing.Go(func() {
			if next, err := kv.Update(ctx, "k", []byte("updated"), revision); err == nil {
				won.Add(next)
			}
		})
	}
	if racing.Wait(); b.has("updated") != won.Load() {
		t.Fatal("exactly one Update must succeed")
	}
	if all, err := kv.History(ctx, "k"); err != nil || len(all) != 3 || all[0].Revision != first {
		t.Fatalf("History: %+v, %v", all, err)
	}
	for shift := range uint32(4) {
		b.produce(shift, keyed("k", fmt.Sprint(shift)))
		b.has(fmt.Sprint(shift))
		b.produce(shift+3, kmsg.Record{Key: []byte("k")})
		b.has("")
	}
	_, err = kv.Create(ctx, "k", []byte("created"))
	b.must(err)
	b.has("created")
	_, err = kv.Put(ctx, "k", []byte("brief"), client.TTL(time.Millisecond))
	b.must(err)
	b.ahead.Add(int64(2 * time.Millisecond))
	b.has("")

	b.produce(1, keyed("k", "again"))
	b.must(kv.Delete(ctx, "k"))
	b.has("")
	for _, p := range b.n.Replicas.Partitions.All() {
		if runs, _, _ := p.History([]byte("k"), "", latest.Page{Count: 1, MaxBytes: 1 << 20}); len(replica.FirstRecord(runs[0].Batches).Value) > 0 {
			t.Errorf("%v still has a value", p)
		}
	}
	_, err = nodetest.Operator(b.n).Erase(ctx, api.Erase{ID: "e", Stream: b.st.ID, Key: []byte("k")})
	b.must(err)
	if all, err := kv.History(ctx, "k"); err != nil || len(all) > 0 {
		t.Fatalf("History after the erasure: %+v, %v", all, err)
	}
	_, err = kv.Create(ctx, "k", []byte("new"))
	b.must(err)
	b.has("new")
}

func TestKeyFromBeforeTheUpgrade(t *testing.T) {
	b := newBucket(t, false)
	b.produce(1, keyed("k", "old"))
	_, err := b.n.Engine.Note(t.Context(), "users", streamnotes.Scattered.Clear(nil))
	b.must(err)
	nodetest.StopNode(t, b.n)
	b.n = nodetest.StartNode(t, b.n.Disk.Data.Dir, withDoor)
	nodetest.Eventually(t, "the node finds the key", nodetest.ReplicaOn(t, b.n, b.st).Scattered)
	b.has("old")
}

func TestRestoredKey(t *testing.T) {
	b := newBucket(t, true)
	run := wire.Run{Epoch: 1, Time: 1000, Batches: nodetest.Batch(t, 0, nodetest.Message{Subject: "users", Key: "k", Value: "copy"})}
	_, err := nodetest.Operator(b.n).Restore(t.Context(), api.Restore{Stream: b.st.ID, Partition: beside("k", 2), Runs: run.AppendTo(nil)})
	b.must(err)
	b.has("copy")
}

func TestOneDeleteAllowsOneCreate(t *testing.T) {
	b, ctx := newBucket(t, false), t.Context()
	deleter, creator := b.connect(), b.connect()
	for round := range 20 {
		key := fmt.Sprint("lock-", round)
		for shift := range uint32(4) {
			b.produce(shift, keyed(key, "held"))
		}
		deleted, created := make(chan error, 1), 0
		go func() { deleted <- deleter.Delete(ctx, key) }()
		for last := false; !last; {
			last = len(deleted) > 0
			if _, err := creator.Create(ctx, key, []byte("mine")); !errors.Is(err, client.ErrKeyChanged) {
				b.must(err)
				created++
			}
		}
		if b.must(<-deleted); created != 1 {
			t.Fatalf("Create has succeeded %d times", created)
		}
		if all, err := creator.History(ctx, key); err != nil || all[0].Deleted || all[len(all)-1].Deleted {
			t.Fatalf("History: %+v, %v", all, err)
		}
	}
}

func TestMaxAgeUncoversNoOlderValue(t *testing.T) {
	b, ctx := newBucket(t, false), t.Context()
	b.produce(1, keyed("k", "old"))
	b.produce(2, kmsg.Record{Key: []byte("k")})
	b.ahead.Add(int64(50 * time.Minute))
	b.produce(5+beside("k", 0)-beside("z", 0), keyed("z", "keeps the segment of the old value"))
	b.ahead.Add(int64(20 * time.Minute))
	_, err := b.n.Catalog.UpdateStream(ctx, "users", catalog.StreamUpdate{Retention: &wire.Retention{MaxAge: time.Hour}})
	b.must(err)
	p, err := b.n.Replicas.Find(b.st.ID, beside("k", 2))
	b.must(err)
	b.must(p.Raft.DeleteBelow(1)) // as retention does
	kv := b.connect()
	nodetest.Eventually(t, "the key has no value", func() bool {
		_, err := kv.Get(ctx, "k")
		return errors.Is(err, client.ErrUnknownKey)
	})
	if keys, err := kv.Keys(ctx); err != nil || !slices.Equal(keys, []string{"z"}) {
		t.Fatalf("Keys: %q, %v", keys, err)
	}
	for e, err := range b.connect().Watch(ctx) {
		if err != nil || e.Key != "z" {
			t.Fatalf("Watch begins with %+v, %v", e, err)
		}
		break
	}
	_, err = kv.Create(nodetest.Short(t), "k", []byte("new"))
	b.must(err)
	b.has("new")
}

func TestConsoleListsOnlyTheNewestRecord(t *testing.T) {
	b := newBucket(t, false)
	b.produce(0, keyed("k", "old"))
	b.produce(1, keyed("k", "new"))
	b.produce(2, keyed("gone", "old"))
	b.produce(3, kmsg.Record{Key: []byte("gone")})
	var got struct {
		Hits []struct{ Record struct{ Value []byte } }
	}
	b.must(json.Unmarshal([]byte(nodetest.Browse(t, b.n).Call("ListKeys", `{"store": "users"}`, http.StatusOK)), &got))
	if len(got.Hits) != 1 || string(got.Hits[0].Record.Value) != "new" {
		t.Fatalf("%q", got)
	}
}

func TestWatchReadsNoKeyUnlessScattered(t *testing.T) {
	b := &bucket{t: t, n: loneNode(t)} // without KeepLatest, a key read fails
	nodetest.CreateOn(t, b.n, catalog.StreamSpec{Name: "users", Partitions: 4, Retention: wire.Retention{MaxAge: time.Hour}})
	b.produce(0, keyed("k", "v"))
	for _, err := range b.connect().Watch(nodetest.Short(t)) {
		b.must(err)
		break
	}
}

func TestRefusedProduceDoesNotScatter(t *testing.T) {
	b := newBucket(t, false)
	for _, r := range []kmsg.Record{
		{Value: []byte("no key")},
		{Key: []byte("k"), Value: []byte("v"), Headers: []kmsg.Header{{Key: kafkarecord.SubjectHeader, Value: []byte("other")}}},
	} {
		told := askRaw[*kmsg.ProduceResponse](dialRaw(t, b.n), produceRequest("users", sealed(batchOf(r)))).Topics[0].Partitions[0]
		if notes := b.n.Catalog.State().Stream("users").Notes; told.ErrorCode == 0 || streamnotes.Scattered.In(notes) {
			t.Fatalf("%q: error code %d, notes %v", r.Value, told.ErrorCode, notes)
		}
	}
}

// purge deletes all records in the partition that native clients choose for the key "k".
func (b *bucket) purge() {
	p, err := b.n.Replicas.Find(b.st.ID, beside("k", 0))
	b.must(err)
	b.must(p.Raft.DeleteBelow(p.Raft.HighWatermark()))
	nodetest.Eventually(b.t, "the partition is empty", func() bool { return p.Start() == p.High() })
}

func TestDeleteOfAClientThatNeverReads(t *testing.T) {
	b := newBucket(t, false)
	kv := b.connect()
	_, err := kv.Put(t.Context(), "k", []byte("native"))
	b.must(err)
	b.produce(1, keyed("k", "kafka"))
	b.must(kv.Delete(t.Context(), "k"))
	b.purge()
	b.produce(1, keyed("z", "last"))
	b.has("")
}

func TestCopyKeepsTombstonesForValuesThatArriveLater(t *testing.T) {
	for name, mirror := range map[string]*catalog.Mirror{"restore": nil, "mirror": {Source: "elsewhere"}} {
		t.Run(name, func(t *testing.T) {
			b := &bucket{t: t, n: loneNode(t)}
			b.st = nodetest.CreateOn(t, b.n, catalog.StreamSpec{Name: "users", Partitions: 4, KeepLatest: 1, Restoring: true, Mirror: mirror})
			var end uint64
			store := func(age time.Duration, key string, headers ...wire.Header) {
				var batch wire.Builder
				batch.Reset(nil, wire.MaxBatch)
				b.must(batch.Append("users", []byte(key), nil, headers, 1))
				run := wire.Run{Base: end, Epoch: 1, Time: uint64(time.Now().Add(-age).UnixMilli()), Batches: batch.Finish(0, false)}
				_, err := nodetest.Operator(b.n).Restore(t.Context(), api.Restore{Stream: b.st.ID, Partition: beside("k", 0), Runs: run.AppendTo(nil)})
				b.must(err)
				end++
			}
			store(100*time.Hour, "k", wire.Header{Name: []byte(wire.DeletedHeader)})
			p, err := b.n.Replicas.Find(b.st.ID, beside("k", 0))
			b.must(err)
			nodetest.Eventually(t, "the tombstone is settled", func() bool {
				_, _ = p.Raft.SettleBelow(1, true)
				return p.Raft.Log().Bounds().Settled > 0
			})
			store(0, "")
			_, err = p.Latest().Pass()
			b.must(err)
			if runs, err := p.Latest().Get([]byte("k"), "", 1); len(runs) == 0 {
				t.Fatal("the tombstone is gone", err)
			}
		})
	}
}
