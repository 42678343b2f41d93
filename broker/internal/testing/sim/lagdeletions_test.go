//go:build sim

package sim

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"google.golang.org/grpc"

	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// beginErasure erases those of the present records of stream a that match r, and does not wait for the end.
func (w *world) beginErasure(at *machine, r *adminv1.EraseRecordsRequest) {
	r.Name, r.Before = "a", &adminv1.EraseRecordsRequest_Next{Next: true}
	w.ok(w.admin(at, func(ctx context.Context, c *grpc.ClientConn) error {
		return errorOf(adminv1.NewStreamServiceClient(c).EraseRecords(ctx, r))
	}), "erase")
}

// withLaggingFollower runs a test in which a deletion of Ann's record waits for minutes, because a large record fills
// the follower's link. prepare returns the deletion. In further runs, the follower is away during the deletion.
func withLaggingFollower(t *testing.T, large int, prepare func(w *world, leader *machine) func(),
	check func(w *world, follower *machine)) {
	for _, away := range []string{"no", "partitioned", "stopped"} {
		t.Run(fmt.Sprint("away=", away), func(t *testing.T) {
			w, leader, follower := newZones(t)
			c := w.connect()
			must(c.Publish(w.ctx, client.Message{Subject: "a", Key: []byte("ann"), Value: []byte("a secret of Ann")}))
			must(c.Publish(w.ctx, client.Message{Subject: "a", Value: []byte("other")}))
			remove := prepare(w, leader)
			w.await("replicate", patience, w.settled)
			w.narrowTo(follower, 8<<10)
			must(c.Publish(w.ctx, sized(large)))
			switch away {
			case "partitioned":
				follower.isolate()
				w.until("partition", func() bool { return follower.replicaOfA().CutOff() && follower.node().CutOff() })
			case "stopped":
				follower.stop()
			}
			remove()
			if away == "stopped" {
				follower.start()
				w.until("start", func() bool { return follower.started() == nil && follower.replicaOfA() != nil })
			}
			if away != "no" {
				p := follower.replicaOfA()
				w.net.Heal()
				w.narrowTo(follower, 8<<10)
				w.await("return", 15*time.Second, func() error {
					if !p.Serves() || p.CutOff() || follower.node().CutOff() || !leader.node().KnowsAllNodes(3) {
						return errors.New("the follower is not back")
					}
					return nil
				})
			}
			check(w, follower)
			w.await("erase", 10*time.Minute, func() error { return w.erased("a secret of Ann") })
		})
	}
}

func TestErasureAtAFollowerThatLags(t *testing.T) {
	withLaggingFollower(t, 800<<10, func(w *world, leader *machine) func() {
		return func() { w.beginErasure(leader, &adminv1.EraseRecordsRequest{Key: []byte("ann")}) }
	}, func(w *world, follower *machine) {
		there := must(client.Connect(w.ctx, follower.address(), client.WithDialer(w.newHost().DialContext), client.WithLocalReads()))
		defer there.Close()
		if high := follower.replicaOfA().High(); high != 2 {
			w.t.Fatalf("the follower has %d records, want it to lag with 2", high)
		}
		if got := must(there.Fetch(w.ctx, "a", 0)).Records; len(got) == 0 || got[0].Offset != 1 {
			w.t.Errorf("got %d records, want those from offset 1", len(got))
		}
		if p := must(there.Stream(w.ctx, "a")).Partitions[0]; p.Leader == 0 || p.HighWatermark != 3 {
			w.t.Errorf("got %+v, want a leader and 3 records", p)
		}
	})
}

func TestNATSDeleteAtAFollowerThatLags(t *testing.T) {
	withLaggingFollower(t, 400<<10, func(w *world, leader *machine) func() {
		stream := must(w.connectNATS(leader.ip.String()+natsPort).Stream(w.ctx, "a"))
		return func() { w.ok(stream.DeleteMsg(w.ctx, 1), "delete") }
	}, func(w *world, follower *machine) {
		got := must(w.connect(client.WithZone(follower.zone())).Fetch(w.ctx, "a", 0)).Records
		if len(got) != 1 || got[0].Offset != 1 {
			w.t.Errorf("got %d records, want only that at offset 1", len(got))
		}
	})
}

func TestFollowerThatReturnsServesNothingBelowTheStart(t *testing.T) {
	w, leader, follower := newZones(t)
	c := w.connect()
	for range 2 {
		must(c.Publish(w.ctx, sized(10)))
	}
	w.await("replicate", patience, w.settled)
	p := follower.replicaOfA()
	follower.isolate()
	w.until("partition", p.CutOff)
	must(c.Publish(w.ctx, sized(800<<10)))
	stream := must(w.connectNATS(leader.ip.String()+natsPort).Stream(w.ctx, "a"))
	w.ok(stream.Purge(w.ctx, jetstream.WithPurgeSequence(2)), "purge")
	w.until("purge", func() bool { return leader.replicaOfA().Start() == 1 })
	w.net.Heal()
	w.narrowTo(follower, 8<<10)
	w.until("return", func() bool { return !p.CutOff() })
	r := p.Reader(0)
	defer r.Close()
	if _, err := r.Next(1, 1<<10); !strings.Contains(fmt.Sprint(err), "begins at offset 1") {
		t.Errorf("the first read of a purged record returns %v", err)
	}
}

// The follower lacks the records that have replaced the first value. That value must not survive the erasure there.
func TestErasureRestoresNoReplacedValue(t *testing.T) {
	for name, missed := range map[string]int{"short lag": 40 << 10, "long lag": 400 << 10, "down": 0} {
		t.Run(name, func(t *testing.T) {
			w := newCopyCluster(t, 0, &adminv1.Stream{Subjects: []string{"a", "a.*"}, KeepLatest: 2})
			c, leader := w.connect(), w.leader("a")
			follower := w.machines[leader.id%3]
			put := func(subject, key, value string) {
				must(c.Publish(w.ctx, client.Message{Subject: subject, Key: []byte(key), Value: []byte(value)}))
			}
			put("a.x", "ann", "Ann's first")
			put("a.y", "ann", "Ann's second")
			put("a.y", "", "no key")
			w.await("replicate", patience, w.settled)
			if w.narrowTo(follower, 8<<10); name == "down" {
				follower.kill()
			}
			must(c.Publish(w.ctx, sized(missed)))
			put("a.y", "ann", "Ann's third")
			w.beginErasure(leader, &adminv1.EraseRecordsRequest{Subject: "a.y"})
			w.await("erase", 20*time.Second, func() error {
				if left := must(leader.replicaOfA().Latest().Get(nil, "a.y", 1)); len(left) > 0 {
					return errors.New("the record without a key waits for the follower")
				}
				if name != "down" {
					return nil
				}
				left, _ := leader.node().Jobs.Erasures(w.ctx, leader.replicaOfA().Stream())
				for _, r := range left[0].Replicas {
					if r.Reachable && r.Reason == "" {
						return fmt.Errorf("node %d does not say why it waits", r.Node)
					}
				}
				return nil
			})
			if name == "down" {
				follower.start()
			}
			w.await("erase", 5*time.Minute, func() error { return w.erased("Ann's") })
		})
	}
}

// The new replica copies the first value after the leader's sweep has begun.
func TestErasureWaitsForAReplicaThatIsAdded(t *testing.T) {
	w := newCopyCluster(t, 0, &adminv1.Stream{Subjects: []string{"a", "a.*"}, KeepLatest: 1, Replicas: 2})
	w.placeOn("a", 1, 2)
	c, leader := w.connect(), w.leader("a")
	must(c.Publish(w.ctx, client.Message{Subject: "a.x", Key: []byte("ann"), Value: []byte("Ann's first")}))
	for range 30 { // more than a segment
		must(c.Publish(w.ctx, sized(200<<10)))
	}
	must(c.Publish(w.ctx, client.Message{Subject: "a.y", Key: []byte("ann"), Value: []byte("Ann's second")}))
	w.machines[2].setRoutes(zoneLink(200 << 10))
	w.await("replicate", patience, w.settled)
	leader.replicaOfA().Latest().Refresh(func() bool { // the sweep begins, and waits for this
		w.beginErasure(leader, &adminv1.EraseRecordsRequest{Subject: "a.y"})
		w.until("sweep", func() bool { b := leader.replicaOfA().Raft.Log().Bounds(); return b.Settled == b.End })
		w.ok(leader.setReplicas("a", 3), "update")
		w.awaitCopied(w.machines[2], "Ann's first")
		return false
	})
	if !w.machines[2].replicaOfA().Raft.Importing() {
		t.Fatal("no copy is running")
	}
	w.await("erase", 5*time.Minute, func() error { return w.erased("Ann's") })
}

// One leader asks the follower about more partitions than it confirms at a time.
func TestErasureAtManyReplicasThatLag(t *testing.T) {
	const partitions = 100
	w := newCopyCluster(t, 0, &adminv1.Stream{Subjects: []string{"a", "a.*"}, Partitions: partitions})
	c, leader, follower := w.connect(), w.machines[0], w.machines[2]
	fill := func(subject string, size int) {
		var all sync.WaitGroup
		for range 5 * partitions {
			m := sized(size)
			m.Subject = subject
			all.Go(func() { must(c.Publish(w.ctx, m)) })
		}
		all.Wait()
	}
	fill("a.secret", 10)
	id := leader.node().Catalog.State().Stream("a").ID
	w.ok(w.admin(leader, func(ctx context.Context, c *grpc.ClientConn) error {
		return errorOf(adminv1.NewClusterServiceClient(c).TransferLeadership(ctx, &adminv1.TransferLeadershipRequest{Stream: "a", To: 1}))
	}), "transfer")
	w.await("replicate", patience, w.settled)
	w.narrowTo(follower, 256<<10)
	fill("a", 20<<10)
	w.beginErasure(leader, &adminv1.EraseRecordsRequest{Subject: "a.secret"})
	lagging := 0
	for number := range partitions {
		led, p := leader.replica(id, number), follower.replica(id, number)
		if led.Leads() && p.High() < led.High() {
			lagging++
		}
		if led.Hides() && !p.Hides() {
			t.Errorf("partition %d still serves the erased records", number)
		}
	}
	if lagging < 80 {
		t.Errorf("only %d replicas lag behind node %d", lagging, leader.id)
	}
}
