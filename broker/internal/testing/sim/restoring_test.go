//go:build sim

package sim

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// slowRestore is a restore of stream a that a test takes step by step.
type slowRestore struct {
	*world
	id   uint64
	runs []wire.Run
}

// beginRestore replaces stream a with an empty one, which waits for the records from start up to end.
func (w *world) beginRestore(c *client.Client, start, end int, replicas uint8) slowRestore {
	n := w.machines[0].node()
	r := slowRestore{world: w, id: n.Catalog.State().Stream("a").ID}
	w.until("the records", func() bool { r.runs = must(c.FetchRuns(w.ctx, "a", 0, 0)).Runs; return len(r.runs) >= end })
	r.runs = r.runs[start:end]
	must(n.Catalog.PurgeStream(w.ctx, r.id, catalog.WithForce()))
	w.until("the id is free", func() bool { return n.Catalog.State().Purged[r.id] == nil })
	must(n.Engine.As(auth.Identity{}).CreateStream(w.ctx, catalog.StreamSpec{Name: "a", ID: r.id, Restoring: true, Replicas: replicas}, false))
	return r
}

// finish restores the records, and ends the restore.
func (r slowRestore) finish() {
	operator := r.leader("a").node().Engine.As(auth.Identity{})
	pace := time.Tick(3 * time.Second) // so that the readers see each step
	for _, run := range r.runs {
		<-pace
		must(operator.Restore(r.ctx, api.Restore{Stream: r.id, Runs: run.AppendTo(nil), Start: r.runs[0].Base}))
	}
	must(operator.UpdateStream(r.ctx, "a", catalog.StreamUpdate{Restored: true}, false))
}

// nextAfterDeletion is nextOffset for a subscription that may first be told of the deletion.
func (w *world) nextAfterDeletion(s *client.Subscription) (uint64, error) {
	at, err := w.nextOffset(s)
	for errors.Is(err, client.ErrUnknownStream) { // from each node at which it reads
		at, err = w.nextOffset(s)
	}
	return at, err
}

// subscribersAt returns subscriptions at different nodes that have read all of stream a, which ends at end.
func (w *world) subscribersAt(c *client.Client, end int) (all []*client.Subscription) {
	for _, option := range []client.SubscribeOption{client.FromFirst(), client.FromFirst(), client.AtLeader()} {
		s := must(c.Subscribe(w.ctx, "*.eu", client.FromFirst(), option))
		for range end {
			must(w.nextOffset(s))
		}
		all = append(all, s)
	}
	return all
}

// The backup has all that the readers have passed, so they must notice nothing.
func TestReadersWaitForARestore(t *testing.T) {
	for _, start := range []int{0, 1} {
		t.Run(fmt.Sprint("log start ", start), func(t *testing.T) {
			w := newCluster(t, 3)
			w.create(&adminv1.Stream{Name: "a"})
			c := w.connect()
			w.publishRegions(c, "eu0 eu1 eu2")
			running := w.subscribersAt(c, 3)
			saved := running[0].Positions()
			restore := w.beginRestore(c, start, 3, 2)
			ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
			defer cancel()
			readers := map[string]func() (uint64, error){
				"saved position": func() (uint64, error) {
					s, err := c.Subscribe(ctx, "*.eu", client.FromPositions(saved))
					if err != nil {
						return 0, err
					}
					return w.nextOffset(s)
				},
				"FirstUnread": func() (uint64, error) {
					return c.FirstUnread(ctx, "a.eu", "a", 0, 3, time.UnixMilli(saved[0].SeenTime))
				},
			}
			for i, s := range running {
				readers[fmt.Sprint("subscription ", i)] = func() (uint64, error) { return w.nextAfterDeletion(s) }
			}
			var all sync.WaitGroup
			for name, next := range readers {
				all.Go(func() {
					if at, err := next(); at != 3 || err != nil {
						t.Errorf("%s: got offset %d, %v; want 3", name, at, err)
					}
				})
			}
			restore.finish()
			w.publishRegions(c, "eu3")
			all.Wait()
		})
	}
}

// A reader that polls has only an offset. If it waited, new records could pass that offset without its notice.
func TestFetchIsToldOfARestore(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a"})
	c := w.connect()
	w.publishRegions(c, "eu0 eu1 eu2")
	restore := w.beginRestore(c, 0, 2, 3)
	ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
	defer cancel()
	if _, err := c.Fetch(ctx, "a", 0, client.FromOffset(3)); !errors.Is(err, client.ErrOffsetRange) || err.(*client.Error).Detail != wire.DetailRestoring {
		t.Errorf("got %v, want ErrOffsetRange during a restore", err)
	}
	kafka := w.connectKafka(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"a": {0: kgo.NewOffset().At(3)}}))
	defer kafka.Close()
	restore.finish()
	w.publishRegions(c, "eu3 eu4")
	if got := kafka.PollRecords(ctx, 1).Records(); len(got) == 0 || got[0].Offset > 2 {
		t.Error("the Kafka reader has skipped the first new record")
	}
}

func TestRestoreHoldsUpNoOtherStream(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a"})
	w.create(&adminv1.Stream{Name: "b"})
	c := w.connect()
	w.publishRegions(c, "eu0 eu1")
	running := w.subscribersAt(c, 2)
	w.beginRestore(c, 0, 2, 3)
	for i, m := range w.machines { // the subscriptions move
		m.restart()
		w.await("unsettled", patience, w.settled)
		must(c.Publish(w.ctx, client.Message{Subject: "b.eu"}))
		for _, s := range running {
			if at, err := w.nextAfterDeletion(s); at != uint64(i) || err != nil {
				t.Fatalf("got offset %d, %v; want %d", at, err, i)
			}
		}
	}
}

func TestOffsetBeyondTheBackupIsRefusedAfterTheRestore(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a"})
	c := w.connect()
	w.publishRegions(c, "eu0 eu1 eu2")
	restore := w.beginRestore(c, 0, 2, 3)
	s := must(c.Subscribe(w.ctx, "a.eu", client.FromOffset(3)))
	restore.finish()
	if _, err := w.nextOffset(s); !errors.Is(err, client.ErrOffsetRange) || err.(*client.Error).Value != 2 {
		t.Errorf("got %v, want ErrOffsetRange with offset 2", err)
	}
}

// A reader that continued at the high watermark would skip eu4.
func TestSubscriptionBeyondTheEndLearnsOfNewRecords(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a"})
	c := w.connect()
	w.publishRegions(c, "eu0 eu1 eu2 eu3")
	running := w.subscribersAt(c, 4)
	w.cutClients(40 * time.Second)
	other := w.connect()
	w.beginRestore(other, 0, 1, 3).finish()
	w.publishRegions(other, "eu4")
	for _, s := range running {
		if _, err := w.nextAfterDeletion(s); !errors.Is(err, client.ErrOtherRecords) || err.(*client.Error).Value != 1 {
			t.Errorf("got %v, want ErrOtherRecords with offset 1", err)
		}
	}
}
