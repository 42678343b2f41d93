//go:build sim

package sim

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/disk"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// stride bounds the cost of one run. As many consecutive seeds cover all steps.
var stride = flag.Uint64("stride", 4, "crash at each nth disk step; the seed chooses the first")

// crashPoint is a world in which one machine crashes before one step of its disk.
type crashPoint struct {
	*world
	step     int
	powerOff bool
	reached  bool
}

// atEveryStep runs a script with a kill and with a power cut at each step of this seed, until it has no more steps.
func atEveryStep(t *testing.T, script func(*crashPoint)) {
	every := max(*stride, 1)
	for i, fault := range []string{"kill", "power"} {
		first := int(1 + (*Seed+uint64(i)*every/2)%every)
		for step, more := first, true; more; step += int(every) {
			p := &crashPoint{step: step, powerOff: fault == "power"}
			passed := t.Run(fmt.Sprint(fault, "-", step), func(t *testing.T) {
				p.world = newWorld(t)
				script(p)
			})
			if more = passed && p.reached; passed && !more && step == first {
				t.Errorf("the script has fewer than %d steps", step)
			}
		}
	}
}

// interrupt begins an operation, and crashes the machine unless the cluster settles first. Then it starts the node
// with the same settings, and waits until the cluster has recovered.
func (p *crashPoint) interrupt(m *machine, begin func()) {
	p.t.Helper()
	crashed := m.crashAtStep(p.step, p.powerOff)
	begin()
	p.await("operation", patience, func() error {
		if crashed() {
			return nil
		}
		return p.complete()
	})
	p.reached = crashed()
	p.heal()
	p.await("recovery", time.Minute, p.complete)
	p.await("recovery", time.Minute, p.healthy)
	if m.node().Disk.ClockDoubt.Load() || m.node().Disk.CatalogOld.Load() {
		p.t.Error("the node doubts its clock or its catalog, so retention has stopped")
	}
	p.checkFormat(catalog.NewestFormat)
	if m.node().Catalog.State().NextStream > 1<<32 {
		p.t.Error("the node has taken its catalog for an older copy, and has skipped ids")
	}
}

// complete returns nil if the cluster is settled, no purge is left, and each new node has replaced its predecessor in
// all Raft groups.
func (w *world) complete() error {
	if err := w.settled(); err != nil {
		return err
	}
	for _, m := range w.machines {
		if len(m.node().Catalog.State().Purged) > 0 {
			return fmt.Errorf("node %d knows of an unfinished purge", m.id)
		}
		if state := m.node().Catalog.State(); state.Format < catalog.NewestFormat && state.Accepts(catalog.NewestFormat) == nil {
			return fmt.Errorf("node %d still has data format %d", m.id, state.Format)
		}
		for _, g := range m.node().Replicas.Groups() {
			for _, member := range g.Members() {
				gone := m.node().Clustered && m.node().MemberOf(member.Server) == nil
				if gone || !member.Voter && g.ID() != catalog.CatalogGroup {
					return fmt.Errorf("node %d has %+v in group %d", m.id, member, g.ID())
				}
			}
		}
	}
	return nil
}

// storeRecords creates the stream "a" with some records. The result checks that it has them, and takes another one.
func (w *world) storeRecords(replicas uint32) (check func()) {
	w.create(&adminv1.Stream{Name: "a", Replicas: replicas})
	var acked []string
	publish := func(c *client.Client) {
		value := strconv.Itoa(len(acked))
		if _, err := c.Publish(w.ctx, client.Message{Subject: "a", Value: []byte(value)}); err != nil {
			w.t.Fatalf("publish: %v", err)
		}
		acked = append(acked, value)
	}
	c := w.connect()
	defer c.Close()
	publish(c)
	publish(c)
	return func() {
		c := w.connect()
		publish(c)
		var got []string
		for next, high := uint64(0), uint64(1); next < high; { // a page also ends with its segment
			page := must(c.Fetch(w.ctx, "a", 0, client.FromOffset(next), client.Linearizable()))
			for _, r := range page.Records {
				got = append(got, string(r.Value))
			}
			if next, high = page.Next, page.HighWatermark; high != uint64(len(acked)) {
				w.t.Fatalf("the stream ends at %d after %d acks", high, len(acked))
			}
		}
		if !slices.Equal(got, acked) {
			w.t.Errorf("the stream has %q, want %q", got, acked)
		}
	}
}

func TestCrashInFirstStartAlone(t *testing.T) {
	atEveryStep(t, func(p *crashPoint) {
		p.configure = func(_ *machine, cfg *env.Config) { cfg.Secret = "" }
		m := p.addMachine()
		p.interrupt(m, m.start)
		p.storeRecords(1)()
	})
}

func TestCrashInFirstStartOfFounder(t *testing.T) {
	atEveryStep(t, func(p *crashPoint) {
		m := p.addMachine()
		p.interrupt(m, m.start)
		p.storeRecords(1)()
	})
}

func TestCrashOfFirstListedNode(t *testing.T) { crashOfListedNode(t, 0) }
func TestCrashOfLastListedNode(t *testing.T)  { crashOfListedNode(t, 2) }

func crashOfListedNode(t *testing.T, victim int) {
	atEveryStep(t, func(p *crashPoint) {
		p.configure = func(_ *machine, cfg *env.Config) { cfg.Join, cfg.Nodes = "", p.addresses(clientPort, nil) }
		for range 3 {
			p.addMachine()
		}
		p.interrupt(p.machines[victim], func() {
			for _, m := range p.machines {
				m.start()
			}
		})
		p.storeRecords(3)()
	})
}

// The third node makes the second one and itself voters of the catalog.
func TestCrashInJoin(t *testing.T) {
	atEveryStep(t, func(p *crashPoint) {
		p.boot(2)
		check := p.storeRecords(1)
		m := p.addMachine()
		p.interrupt(m, m.start)
		check()
	})
}

func TestCrashInReplacement(t *testing.T) {
	atEveryStep(t, func(p *crashPoint) {
		p.boot(3)
		check := p.storeRecords(3)
		m := p.machines[2]
		m.loseDisk()
		p.interrupt(m, m.start)
		check()
	})
}

// The replica also moves back, so nothing of the removed one may be in its way.
func TestCrashInRemovalOfReplica(t *testing.T) {
	atEveryStep(t, func(p *crashPoint) {
		p.boot(2)
		check := p.storeRecords(1)
		cat, m := p.machines[0].node().Catalog, p.machines[1]
		group := cat.State().Stream("a").Partitions[0].Group
		moveTo := func(node uint64) {
			if err := cat.MoveReplicas(p.ctx, []catalog.Move{{Group: group, Target: []uint64{node}}}); err != nil {
				p.t.Fatal(err)
			}
		}
		moveTo(2)
		p.await("move", patience, p.complete)
		p.interrupt(m, func() { moveTo(1) })
		m.checkRemoved(group)
		moveTo(2)
		p.await("move", patience, p.complete)
		check()
	})
}

func TestCrashInPurge(t *testing.T) {
	atEveryStep(t, func(p *crashPoint) {
		p.boot(2)
		p.storeRecords(2)
		cat, m := p.machines[0].node().Catalog, p.machines[1]
		st := cat.State().Stream("a")
		p.interrupt(m, func() { must(cat.PurgeStream(p.ctx, st.ID, catalog.WithForce())) })
		m.checkRemoved(st.Partitions[0].Group)
	})
}

// The records are either readable, or leave the disk.
func TestCrashInPurgeOfRecords(t *testing.T) {
	atEveryStep(t, func(p *crashPoint) {
		p.boot(1)
		p.create(&adminv1.Stream{Name: "a"})
		m, c := p.machines[0], p.connect()
		for _, value := range []string{"a secret", "stays"} {
			must(c.Publish(p.ctx, client.Message{Subject: "a", Value: []byte(value)}))
		}
		c.Close()
		p.interrupt(m, func() {
			_ = p.admin(m, func(ctx context.Context, c *grpc.ClientConn) error {
				purge := &adminv1.EraseRecordsRequest{Name: "a", Before: &adminv1.EraseRecordsRequest_Offset{Offset: 1}}
				return errorOf(adminv1.NewStreamServiceClient(c).EraseRecords(ctx, purge))
			})
			time.Sleep(5 * time.Second) // the disk takes most steps after the answer
		})
		if a := m.replicaOfA(); a.Start() == 1 {
			p.await("erasure", time.Minute, func() error { return p.erased("a secret") })
		} else if must(a.Record(0, 0)) == nil || !p.reached {
			p.t.Errorf("the log starts at %d, and the purge has hidden the record or has succeeded", a.Start())
		}
	})
}

// checkRemoved checks that nothing is left of a replica.
func (m *machine) checkRemoved(group uint64) {
	if dk := m.node().Disk; dk.Data.Exists(disk.PartitionDir(group)) || must(dk.Stable.Group(group)).Voted() {
		m.w.t.Errorf("node %d still has the log or the votes of group %d", m.id, group)
	}
}
