//go:build sim

package sim

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/grpc"

	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// watchDelay is how long a watch may need to agree with a bucket that has stopped changing.
const watchDelay = 15 * time.Second

// watchWork writes keys under several subjects, and takes them away in every way. A watch that runs through all faults
// must end with the values of get, and so must a listing and a new watch. The key "kept" never loses its value.
func (r *trial) watchWork() {
	r.create(&adminv1.Stream{Name: "cache", Partitions: 2, KeepLatest: uint32(pick(1, 3))})
	writer := r.connect()
	kv := writer.KV("cache")
	must(kv.Put(r.ctx, "kept", []byte("first")))
	running := r.watched(r.connect().KV("cache"))
	r.goWriter("the watched keys", func() {
		for i := 0; r.pause(500 * time.Millisecond); i++ {
			key := fmt.Sprint(rand.N(keys))
			m := client.Message{Subject: pick("cache", "cache.eu", "cache.us"), Key: []byte(key), Value: fmt.Append(nil, i)}
			switch rand.N(10) {
			case 0:
				r.ok(kv.Delete(r.ctx, key), "kv delete")
				continue
			case 1:
				m.TTL = 2 * time.Second
			case 2:
				m.Subject, m.Key = "cache", []byte("kept")
			}
			_, err := writer.Publish(r.ctx, m)
			r.ok(err, "publish to a bucket")
		}
	})
	r.goWriter("the erasures of watched keys", func() {
		for r.pause(6 * time.Second) {
			if r.admin(pick(r.machines...), eraseWatched) == nil {
				r.counts["watched erasures"]++
			}
		}
	})
	r.finally(func() {
		r.await("erasure", patience, func() error { return r.admin(pick(r.machines...), eraseWatched) })
		r.await("watch", watchDelay, func() error { return r.agreesWithGet(kv, running) })
		fresh := r.watched(kv)
		r.await("watch", watchDelay, func() error { return r.agreesWithGet(kv, fresh) })
	})
}

// watched starts a watch, and returns the table that it keeps.
func (r *trial) watched(kv *client.KV) map[string]string {
	table := map[string]string{}
	go func() {
		for e, err := range kv.Watch(r.ctx) {
			switch {
			case !r.ok(err, "kv watch"):
			case e.Deleted && e.Key == "kept":
				r.fail("watch", "the watch reports a deletion that never happened")
			case e.Deleted:
				delete(table, e.Key)
			default:
				table[e.Key] = string(e.Value)
			}
		}
	}()
	return table
}

func eraseWatched(ctx context.Context, c *grpc.ClientConn) error {
	request := &adminv1.EraseRecordsRequest{Name: "cache", Before: &adminv1.EraseRecordsRequest_Next{Next: true}}
	if pick(true, false) {
		request.Key = fmt.Append(nil, rand.N(keys))
	} else {
		request.Subject = "cache.eu"
	}
	_, err := adminv1.NewStreamServiceClient(c).EraseRecords(ctx, request)
	return err
}

// agreesWithGet returns an error unless a table and the listing have what get returns.
func (r *trial) agreesWithGet(kv *client.KV, table map[string]string) error {
	names := []string{"kept"}
	for key := range keys {
		names = append(names, fmt.Sprint(key))
	}
	want := map[string]string{}
	for _, key := range names {
		if e, err := kv.Get(r.ctx, key); err == nil {
			want[key] = string(e.Value)
		} else if !errors.Is(err, client.ErrUnknownKey) {
			return err
		}
	}
	listed, err := kv.Keys(r.ctx)
	if err != nil || !maps.Equal(table, want) || !slices.Equal(listed, slices.Sorted(maps.Keys(want))) {
		return fmt.Errorf("get has %v, the watch %v, and the listing %v, %v", want, table, listed, err)
	}
	return nil
}
