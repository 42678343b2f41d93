//go:build sim

package sim

import (
	"crypto/rand"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const wideParts, wideBytes = 24, 64 << 10

// newWideCluster returns three nodes with the stream wide, and so many records in each of its partitions.
func newWideCluster(t *testing.T, records int) *world {
	w := newSpreadCluster(t, 3, shortLink, shortLink)
	w.create(&adminv1.Stream{Name: "wide", Partitions: wideParts, Replicas: 1})
	c, value := w.connect(), make([]byte, wideBytes)
	must(rand.Read(value))
	for i := range uint32(records * wideParts) {
		must(c.Publish(w.ctx, client.Message{Subject: "wide", Value: value, Placement: client.ToPartition(i % wideParts)}))
	}
	return w
}

// receivedAtMost checks how many records of wide a client has got, after all that are on their way have arrived.
func (w *world) receivedAtMost(c *client.Client, records int) {
	w.t.Helper()
	time.Sleep(10 * time.Millisecond)
	if got := int(c.Stats().ReceivedBytes / wideBytes); got > records {
		w.t.Fatalf("the client has received %d records, want at most %d", got, records)
	}
}

func TestBudgetOfGroup(t *testing.T) {
	w := newWideCluster(t, 4)
	c, n, seen := w.connect(), 0, make(map[uint32]bool)
	for r, err := range must(c.Consumer(w.ctx, "g", "wide", client.Prefetch(3*wideBytes), client.JoinAll())).All(w.ctx) {
		w.ok(err, "record")
		n, seen[r.Partition] = n+1, true
		if w.receivedAtMost(c, n+3+3); n == 2*wideParts && len(seen) < wideParts {
			t.Fatalf("only %d partitions have had a turn", len(seen))
		}
		if n == 4*wideParts {
			return
		}
	}
}

// The member pauses each partition at its first record, so it puts much more than its budget aside.
func TestBudgetWithPausedPartitions(t *testing.T) {
	w := newWideCluster(t, 4)
	c, n, next := w.connect(), 0, make(map[uint32]uint64)
	g := must(c.Consumer(w.ctx, "g", "wide", client.Prefetch(9*wideBytes)))
	for r, err := range g.All(w.ctx) {
		if w.ok(err, "record"); r.Offset != next[r.Partition] || r.Offset != uint64(n/wideParts) {
			t.Fatalf("record %d is %s at %d", n, r.PartitionID(), r.Offset)
		}
		next[r.Partition]++
		g.PausePartitions(r.PartitionID())
		if n++; n == 4*wideParts {
			break
		} else if n%wideParts == 0 {
			g.ResumePartitions(g.Assigned()...)
		}
	}
	w.ok(g.CommitAll(w.ctx), "commit")
}

func TestBudgetWithNodeDown(t *testing.T) {
	w := newWideCluster(t, 2)
	g := must(w.connect().Consumer(w.ctx, "g", "wide", client.Prefetch(1), client.JoinAll()))
	w.machines[2].kill()
	time.Sleep(time.Second)
	reachable, n := 2*len(g.Assigned()), 0
	for _, err := range g.All(w.ctx) {
		w.ok(err, "record")
		if n++; n == 2*wideParts {
			return
		} else if n == reachable {
			w.machines[2].start()
		}
	}
}

func TestBudgetOfWorker(t *testing.T) {
	w := newWideCluster(t, 2)
	c := w.connect()
	q := must(c.Queue(w.ctx, "q", "wide", client.Prefetch(3*wideBytes)))
	for n := range 2 * wideParts {
		must(q.Fetch(w.ctx, 1, time.Second))[0].Ack()
		w.receivedAtMost(c, n+1+3+3)
	}
}

// The jobs of one node always arrive last. Each job gets a Nak, so no partition runs dry.
func TestBudgetOfWorkerOnDemand(t *testing.T) {
	w := newWideCluster(t, 1)
	c, seen := w.connect(), make(map[uint32]bool)
	farther := shortLink
	farther.Delay = time.Millisecond
	w.net.SetRoute(w.clients[len(w.clients)-1].IP, w.machines[0].ip, farther)
	q := must(c.Queue(w.ctx, "q", "wide", client.OnDemand(), client.JoinAll(), client.Backoff(time.Millisecond)))
	for n := 1; len(seen) < wideParts; n++ {
		if n > 25*wideParts {
			t.Fatalf("only %d partitions have had a turn", len(seen))
		}
		job := must(q.Fetch(w.ctx, 1, 0))[0]
		seen[job.Partition] = true
		job.Nak(0)
		w.receivedAtMost(c, 3*n+n/16)
	}
}
