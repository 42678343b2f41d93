//go:build sim

package sim

import (
	"cmp"
	"context"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/backup/inflight"
	"github.com/tidewire/tidewire/internal/network/link"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// copyInto continues to fill a partition with records of this size, one in each call. It returns at the first error.
func copyInto(ctx context.Context, call inflight.Call, id, records uint64, size int) error {
	got, err := call(ctx, &adminv1.RestoreRecordsRequest{Id: id})
	if err != nil {
		return err
	}
	var b wire.Builder
	b.Reset(nil, wire.MaxBatch)
	if err := b.Append("copy", nil, make([]byte, size), nil, 1); err != nil {
		return err
	}
	batch := b.Finish(0, false)
	p := new(inflight.Window).Open(ctx, call, got.EndOffset)
	for at := p.End(); at < records && err == nil; at = p.End() {
		run := wire.Run{Base: at, Time: 1, Batches: batch}
		err = p.Send(&adminv1.RestoreRecordsRequest{Id: id, Runs: run.AppendTo(nil)}, at+1, func(uint64) {})
	}
	return cmp.Or(p.Close(), err)
}

// restorerAt returns a Call that uses one connection to a node.
func (w *world) restorerAt(m *machine) inflight.Call {
	streams := adminv1.NewStreamServiceClient(must(grpc.NewClient("passthrough:///"+m.address(), grpcOptions(w.newHost())...)))
	return func(ctx context.Context, r *adminv1.RestoreRecordsRequest) (*adminv1.RestoreRecordsResponse, error) {
		return streams.RestoreRecords(ctx, r)
	}
}

func (w *world) createCopy(replicas uint32) (id uint64) {
	w.create(&adminv1.Stream{Name: "copy", Partitions: 1, Replicas: replicas, Restoring: true})
	return w.leader("copy").node().Catalog.State().Stream("copy").ID
}

func TestDistantCopyFillsTheLink(t *testing.T) {
	const records, size = 64, 1_000_000
	w := newSpreadCluster(t, 2, shortLink, longLink)
	id := w.createCopy(1)
	other := w.machines[0]
	if other == w.leader("copy") {
		other = w.machines[1]
	}
	carries := func(name string, copyAll func()) {
		began := time.Now()
		copyAll()
		each := float64(records*size) / (1 << 20) / (float64(time.Since(began)) / float64(longTrip))
		if w.say("%s: %.1f MiB in a round trip", name, each); each < 4 {
			t.Errorf("%s carries %.1f MiB in a round trip", name, each)
		}
	}
	call := w.restorerAt(other)
	must(call(w.ctx, &adminv1.RestoreRecordsRequest{Id: id})) // connects
	carries("RestoreRecords", func() { w.ok(copyInto(w.ctx, call, id, records, size), "copy") })
	c := w.connect()
	must(c.Fetch(w.ctx, "copy", 0))
	carries("FetchRuns", func() {
		for at := uint64(0); at < records; {
			at = must(c.FetchRuns(link.WithPage(w.ctx, link.MaxWindow), "copy", 0, at)).Next
		}
	})
	carries("Fetch", func() {
		for at := uint64(0); at < records; {
			got := must(c.Fetch(w.ctx, "copy", 0, client.FromOffset(at), client.MaxBytes(8<<20)))
			if len(got.Records) > 8 || got.Next != at+uint64(len(got.Records)) {
				t.Fatalf("%d records from offset %d, and then %d", len(got.Records), at, got.Next)
			}
			at = got.Next
		}
	})
}

// Each call of two writers goes to any node, so they overtake each other. The writers are killed, and leaders lose power.
func TestRecordsAheadLeaveNoGap(t *testing.T) {
	const records = 400
	w := newCluster(t, 3)
	id := w.createCopy(3)
	var writers sync.WaitGroup
	for range 2 {
		nodes := []inflight.Call{w.restorerAt(w.machines[0]), w.restorerAt(w.machines[1]), w.restorerAt(w.machines[2])}
		writers.Go(func() {
			for w.ctx.Err() == nil {
				usual := pick(nodes...)
				ctx, kill := context.WithTimeout(w.ctx, rand.N(time.Second))
				err := copyInto(ctx, func(ctx context.Context, r *adminv1.RestoreRecordsRequest) (*adminv1.RestoreRecordsResponse, error) {
					if time.Sleep(rand.N(50 * time.Millisecond)); rand.N(8) == 0 {
						return pick(nodes...)(ctx, r)
					}
					return usual(ctx, r)
				}, id, records, 100)
				if kill(); err == nil {
					return
				}
			}
		})
	}
	for range 3 {
		time.Sleep(rand.N(200 * time.Millisecond))
		w.leader("copy").cutPower()
		time.Sleep(rand.N(time.Second))
		w.heal()
		w.await("recovery", time.Minute, w.settled)
	}
	writers.Wait()
	c := w.connect()
	for at := uint64(0); at < records; {
		got := must(c.Fetch(w.ctx, "copy", 0, client.FromOffset(at), client.ReadYourWrites(client.Ack{Offset: records - 1})))
		if got.Next != at+uint64(len(got.Records)) {
			t.Fatalf("offsets %d to %d have %d records", at, got.Next-1, len(got.Records))
		}
		at = got.Next
	}
}

func TestRecordsAheadWaitOnlyForAWhile(t *testing.T) {
	w := newCluster(t, 3)
	id := w.createCopy(3)
	for _, m := range w.machines {
		got := must(w.restorerAt(m)(w.ctx, &adminv1.RestoreRecordsRequest{Id: id, Ahead: &adminv1.RecordsAhead{AfterOffset: 5, EndOffset: 9}}))
		if got.EndOffset != 0 {
			t.Errorf("the partition ends at offset %d", got.EndOffset)
		}
	}
}

func TestStreamAsksItsLeadersAtOnce(t *testing.T) {
	w := newSpreadCluster(t, 3, shortLink, longLink)
	w.create(&adminv1.Stream{Name: "b", Partitions: 6})
	c := w.connect()
	must(c.Stream(w.ctx, "b"))
	began := time.Now()
	if must(c.Stream(w.ctx, "b")); time.Since(began) > 5*longTrip/2 {
		t.Errorf("it takes %v", time.Since(began))
	}
}
