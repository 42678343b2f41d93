package node_test

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
)

// kvStore starts a node and returns a client with a store of two partitions.
func kvStore(t *testing.T) (*client.Client, *client.KV) {
	t.Helper()
	n := StartNode(t, t.TempDir())
	c, err := client.Connect(t.Context(), n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	if _, err := c.CreateStream(t.Context(), client.StreamConfig{Name: "users", Partitions: 2, KeepLatest: 3}); err != nil {
		t.Fatal(err)
	}
	return c, c.KV("users")
}

func TestKV(t *testing.T) {
	c, users := kvStore(t)
	ctx := t.Context()
	must := func(revision uint64, err error) uint64 {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return revision
	}
	if _, err := users.Get(ctx, "a"); !errors.Is(err, client.ErrUnknownKey) {
		t.Error(err)
	}
	if _, err := users.Update(ctx, "a", nil, 0); !errors.Is(err, client.ErrKeyChanged) {
		t.Error(err)
	}
	first := must(users.Create(ctx, "a", []byte("1")))
	if _, err := users.Create(ctx, "a", []byte("x")); !errors.Is(err, client.ErrKeyChanged) {
		t.Error(err)
	}
	second := must(users.Update(ctx, "a", []byte("2"), first))
	if _, err := users.Update(ctx, "a", []byte("x"), first); !errors.Is(err, client.ErrKeyChanged) {
		t.Error(err)
	}
	if e, err := users.Get(ctx, "a"); err != nil || string(e.Value) != "2" || e.Revision != second || e.Key != "a" || e.Deleted {
		t.Errorf("%+v, %v", e, err)
	}
	must(users.Put(ctx, "b", nil)) // an empty value is a value
	if e, err := users.Get(ctx, "b"); err != nil || len(e.Value) != 0 {
		t.Errorf("%+v, %v", e, err)
	}
	if err := users.Delete(ctx, "a"); err != nil {
		t.Fatal(err)
	}
	if _, err := users.Get(ctx, "a"); !errors.Is(err, client.ErrUnknownKey) {
		t.Error(err)
	}
	if keys, err := users.Keys(ctx); err != nil || !slices.Equal(keys, []string{"b"}) {
		t.Errorf("%q, %v", keys, err)
	}
	must(users.Create(ctx, "a", []byte("3")))
	var history []string
	all, err := users.History(ctx, "a")
	for _, e := range all {
		history = append(history, fmt.Sprint(string(e.Value), e.Deleted))
	}
	if err != nil || !slices.Equal(history, []string{"2false", "true", "3false"}) {
		t.Errorf("%q, %v", history, err)
	}

	for e, err := range users.WatchKeys(ctx, []string{"b"}) {
		if err != nil || e.Key != "b" {
			t.Errorf("the watch of b yields %+v, %v", e, err)
		}
		break
	}
	var seen []string
	for e, err := range users.Watch(ctx) {
		if err != nil {
			t.Fatal(err)
		}
		seen = append(seen, fmt.Sprint(e.Key, "=", string(e.Value), e.Deleted))
		if len(seen) == 2 { // the present values are over
			must(users.Put(ctx, "a", []byte("4")))
			if err := users.Delete(ctx, "a"); err != nil {
				t.Fatal(err)
			}
		}
		if len(seen) == 4 {
			break
		}
	}
	if !slices.Equal(seen, []string{"a=3false", "b=false", "a=4false", "a=true"}) {
		t.Errorf("%q", seen)
	}

	if _, err := users.Put(ctx, "", nil); !errors.Is(err, client.ErrBadName) {
		t.Error(err)
	}
	if _, err := c.KV("nothing").Put(ctx, "a", nil); !errors.Is(err, client.ErrUnknownStream) {
		t.Error(err)
	}
	if _, err := c.CreateStream(ctx, client.StreamConfig{Name: "all"}); err != nil {
		t.Fatal(err)
	}
	if _, err := c.KV("all").Put(ctx, "a", nil); !errors.Is(err, client.ErrUnsupported) {
		t.Error(err)
	}
	if _, err := c.CreateStream(ctx, client.StreamConfig{Name: "other", Subjects: []string{"x.>"}, KeepLatest: 1}); err != nil {
		t.Fatal(err)
	}
	if _, err := c.KV("other").Put(ctx, "a", nil); !errors.Is(err, client.ErrUnsupported) {
		t.Error(err)
	}
}

// Programs count in the same key, while others change other keys. No count is lost.
func TestKVUpdateIsExact(t *testing.T) {
	_, users := kvStore(t)
	ctx := t.Context()
	const programs, each = 4, 8
	var work, others sync.WaitGroup
	done := make(chan struct{})
	others.Go(func() {
		for i := 0; ; i++ {
			select {
			case <-done:
				return
			default:
			}
			if _, err := users.Put(ctx, strconv.Itoa(i%5), []byte("x")); err != nil {
				t.Error(err)
				return
			}
		}
	})
	created := make(chan bool, programs)
	for range programs {
		work.Go(func() {
			_, err := users.Create(ctx, "count", []byte("0"))
			if created <- err == nil; err != nil && !errors.Is(err, client.ErrKeyChanged) {
				t.Error(err)
				return
			}
			for n := 0; n < each; {
				e, err := users.Get(ctx, "count")
				if err != nil {
					t.Error(err)
					return
				}
				have, _ := strconv.Atoi(string(e.Value))
				_, err = users.Update(ctx, "count", []byte(strconv.Itoa(have+1)), e.Revision)
				if err == nil {
					n++
				} else if !errors.Is(err, client.ErrKeyChanged) {
					t.Error(err)
					return
				}
			}
		})
	}
	work.Wait()
	close(done)
	others.Wait()
	close(created)
	winners := 0
	for won := range created {
		if won {
			winners++
		}
	}
	if e, err := users.Get(ctx, "count"); err != nil || string(e.Value) != strconv.Itoa(programs*each) || winners != 1 {
		t.Errorf("count %s, created by %d: %v", e.Value, winners, err)
	}
}

// Programs count in the same key while the leader of its partition stops. No count is lost.
func TestKVInCluster(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	ctx := t.Context()
	c, err := client.Connect(ctx, nodes[0].Addr().String()+","+nodes[1].Addr().String()+","+nodes[2].Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.CreateStream(ctx, client.StreamConfig{Name: "users", Replicas: 3, KeepLatest: 1}); err != nil {
		t.Fatal(err)
	}
	users := c.KV("users")
	if _, err := users.Create(ctx, "count", []byte("0")); err != nil {
		t.Fatal(err)
	}
	const programs, each = 2, 10
	var work sync.WaitGroup
	half := make(chan struct{}, programs*each)
	for range programs {
		work.Go(func() {
			for n := 0; n < each; {
				e, err := users.Get(ctx, "count")
				if err != nil {
					t.Error(err)
					return
				}
				have, _ := strconv.Atoi(string(e.Value))
				_, err = users.Update(ctx, "count", []byte(strconv.Itoa(have+1)), e.Revision)
				if err == nil {
					n++
					half <- struct{}{}
				} else if !errors.Is(err, client.ErrKeyChanged) {
					t.Error(err)
					return
				}
			}
		})
	}
	go func() {
		work.Wait()
		close(half)
	}()
	for range programs * each / 2 {
		<-half
	}
	stopped := false
	for _, n := range nodes {
		for _, p := range n.Replicas.Partitions.All() {
			if !stopped && p.Raft.IsLeader() {
				StopNode(t, n)
				stopped = true
			}
		}
	}
	if !stopped {
		t.Error("no leader was found")
	}
	work.Wait()
	if e, err := users.Get(ctx, "count"); err != nil || string(e.Value) != strconv.Itoa(programs*each) {
		t.Errorf("count %s: %v", e.Value, err)
	}
}

// BenchmarkKVUpdate has 32 programs update keys of their own in one partition, while others put values.
func BenchmarkKVUpdate(b *testing.B) {
	n := StartNode(b, b.TempDir())
	c, err := client.Connect(b.Context(), n.Addr().String())
	if err != nil {
		b.Fatal(err)
	}
	defer c.Close()
	if _, err := c.CreateStream(b.Context(), client.StreamConfig{Name: "users", KeepLatest: 1}); err != nil {
		b.Fatal(err)
	}
	users := c.KV("users")
	done := make(chan struct{})
	var others sync.WaitGroup
	for i := range 32 {
		others.Go(func() {
			for {
				select {
				case <-done:
					return
				default:
				}
				if _, err := users.Put(b.Context(), fmt.Sprint("other", i), []byte("value")); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	var program atomic.Int64
	b.SetParallelism(32)
	b.RunParallel(func(pb *testing.PB) {
		key := fmt.Sprint("key", program.Add(1))
		revision, err := users.Put(b.Context(), key, nil)
		for pb.Next() && err == nil {
			revision, err = users.Update(b.Context(), key, []byte("value"), revision)
		}
		if err != nil {
			b.Error(err)
		}
	})
	close(done)
	others.Wait()
}

// The history of a key is whole, also if its values do not fit into one frame.
func TestKVHistoryOfLargeValues(t *testing.T) {
	t.Parallel()
	c, _ := kvStore(t)
	if _, err := c.CreateStream(t.Context(), client.StreamConfig{Name: "docs", KeepLatest: 6}); err != nil {
		t.Fatal(err)
	}
	docs, sizes := c.KV("docs"), []int{5, 1_000_000, 7, 900_000, 800_000, 600_000, 9}
	for _, size := range sizes {
		if _, err := docs.Put(t.Context(), "a", make([]byte, size)); err != nil {
			t.Fatal(err)
		}
	}
	for range 2 { // the second time, the node has the records in its cache
		all, err := docs.History(t.Context(), "a")
		var got []int
		for _, e := range all {
			got = append(got, len(e.Value))
		}
		if err != nil || !slices.Equal(got, sizes[1:]) {
			t.Errorf("the values have the sizes %v, %v", got, err)
		}
	}
}
