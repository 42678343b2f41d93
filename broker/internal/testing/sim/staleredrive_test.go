//go:build sim

package sim

import (
	"context"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc"

	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// A leader whose disk hangs does not learn that it is deposed, nor which letters the next one has redriven.
func TestDeposedLeaderRedrivesNothing(t *testing.T) {
	w := newJobWorld(newCluster(t, 3))
	w.awaitNewestFormat()
	w.create(&adminv1.Stream{Name: "letters", Partitions: 1})
	worker := w.worker(client.OnDemand(), client.DeadLetter("letters"))
	old := w.leader("letters")
	others := slices.DeleteFunc(slices.Clone(w.machines), func(m *machine) bool { return m == old })
	redrives := func(want uint32) {
		t.Helper()
		w.ok(w.admin(others[0], func(ctx context.Context, c *grpc.ClientConn) error {
			got, err := adminv1.NewConsumerServiceClient(c).RedriveConsumer(ctx, &adminv1.RedriveConsumerRequest{Consumer: "workers"})
			if err != nil || got.Published != want || got.NextPageToken != "" {
				t.Errorf("the redrive gets %v, %v; want %d jobs", got, err, want)
			}
			return nil
		}), "admin")
	}
	rejects := func(job string) {
		w.add(job)
		worker.gets(job+"/1", time.Second)[0].Reject("it is broken")
		worker.flushes(nil)
		worker.gets("", time.Second) // meanwhile, the letter is stored
	}
	rejects("a1")
	redrives(1) // this creates the tracking queue
	worker.gets("a1/1", time.Second)[0].Ack()
	rejects("b1")

	old.hangDisk(true)
	must(w.producer.Publish(w.ctx, client.Message{Subject: "letters"}))
	w.add("c1")
	worker.gets("c1/1", 10*time.Second)[0].Ack()
	letters := old.node().Catalog.State().Stream("letters").ID
	w.until("another leader", func() bool {
		return slices.ContainsFunc(others, func(m *machine) bool { return m.replica(letters, 0).Leads() })
	})
	if !old.replica(letters, 0).Leads() {
		t.Fatal("the old leader knows that it is deposed")
	}
	redrives(1)
	worker.gets("b1/1", 5*time.Second)[0].Ack()
	worker.flushes(nil)
	redrives(0)
	worker.gets("", 5*time.Second)
	w.heal()
}

// A redrive asks one node after the other. Meanwhile, the job fails again, and the next node begins to lead its letters.
func TestRedriveTakesAPartitionOnce(t *testing.T) {
	w := &jobWorld{world: newCluster(t, 3)}
	w.producer = w.connect()
	w.awaitNewestFormat()
	w.create(&adminv1.Stream{Name: "jobs", Partitions: 1, Replicas: 2})
	w.create(&adminv1.Stream{Name: "letters", Partitions: 1, Replicas: 2})
	w.placeOn("jobs", 2, 3)
	replicas := w.placeOn("letters", 2, 3)
	asked := w.machines[0]
	w.ok(w.leaderOfCatalog().handCatalogTo(replicas[0]), "transfer")
	asked.setRoutes(Link{Delay: 150 * time.Millisecond, Jitter: time.Millisecond, BytesPerSecond: LAN.BytesPerSecond})

	worker := w.worker(client.OnDemand(), client.DeadLetter("letters"))
	w.add("a1")
	worker.gets("a1/1", 5*time.Second)[0].Reject("it is broken")
	for range 8 { // the order of the nodes is random
		worker.gets("", 2*time.Second) // meanwhile, the letter is stored
		answered := make(chan error)
		go func() {
			answered <- w.admin(asked, func(ctx context.Context, c *grpc.ClientConn) error {
				got, err := adminv1.NewConsumerServiceClient(c).RedriveConsumer(ctx, &adminv1.RedriveConsumerRequest{Consumer: "workers"})
				if err != nil || got.Published != 1 {
					t.Errorf("the redrive gets %v, %v; want 1 job", got, err)
				}
				return nil
			})
		}()
		worker.gets("a1/1", 10*time.Second)[0].Reject("it is still broken")
		worker.gets("", 50*time.Millisecond) // meanwhile, the letter is stored
		from := w.leader("letters")
		to := replicas[1-slices.Index(replicas, from)]
		n := from.node()
		group := n.Replicas.Group(n.Catalog.State().Stream("letters").Partitions[0].Group)
		w.ok(n.Placer.TransferGroup(w.ctx, group, to.node().Self), "transfer")
		w.ok(<-answered, "admin")
	}
}
