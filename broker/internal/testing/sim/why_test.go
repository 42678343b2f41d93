//go:build sim

package sim

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// causes has the faults that can last, and what a finding has to say if one of them stalls a workload.
var causes = map[string]string{
	"kill":       `node-down .*does not run`,
	"stop":       `node-down .*does not run`,
	"power":      `(node-down|no-quorum) .*machines? (is|are) off`,
	"isolate":    `(node-down|no-quorum) .*is partitioned`,
	"oneway":     `(node-cut-off|node-down|no-quorum) .*is (cut|partitioned)`,
	"firewall":   `clients-lost`,
	"narrownode": `(node-behind|node-cut-off|node-flapping|network-slow|stream-slow) .*network`,
	"farnode":    `(network|stream)-slow .*round trip`,
	"slowdisk":   `disk-slow`,
	"fewiops":    `disk-slow`,
	"hungdisk":   `disk-hangs`,
	"fulldisk":   `disk-full`,
	"nospace":    `disk-full|node-restarting|node-down .*does not run`,
	"eio":        `node-restarting|node-down .*does not run`,
	"clock":      `clock`,
}

// stall is how long a workload may make no progress without a finding that names the cause.
const stall = time.Minute

// why returns the problems and warnings of `tidewire why` at a node.
func (w *world) why(m *machine) (found diagnose.Findings, err error) {
	err = w.admin(m, func(ctx context.Context, c *grpc.ClientConn) error {
		r, err := adminv1.NewFindingServiceClient(c).Examine(ctx, &adminv1.ExamineRequest{})
		found = diagnose.ReportOf(r.GetReport()).Findings.Serious()
		return err
	})
	return found, err
}

// checkWhy checks that a cluster without faults has no findings. Then one fault hits some machines, and lasts.
func (r *trial) checkWhy(names []string) {
	for tick, end := time.Tick(diagnose.WatchEvery), time.Now().Add(2**flagFor); (<-tick).Before(end); {
		r.checkNoFindings()
	}
	fault := pick(names...)
	for _, i := range rand.Perm(len(r.machines))[:1+rand.N(len(r.machines)-1)] {
		r.inject(fault, r.machines[i])
	}
	r.clients[0] = r.newHost() // the operator is not among the clients that a fault has partitioned
	<-time.After(time.Second)  // for the acks on their way
	before := maps.Clone(r.counts)
	<-time.After(stall)
	for _, name := range namesOf(before) {
		if before[name] >= 20 && r.counts[name] == before[name] { // rarer events say nothing about progress
			r.counts["stalls"]++
			r.checkCause(fault)
			break
		}
	}
	r.heal()
}

func (r *trial) checkNoFindings() {
	found, err := r.why(pick(r.machines...))
	r.ok(err, "why")
	for _, f := range found {
		r.fail("false alarm", "%s: %s", f.Kind, f.Text())
	}
}

// checkCause asks each node that runs.
func (r *trial) checkCause(fault string) {
	cause := regexp.MustCompile("^(" + causes[fault] + ")")
	for _, m := range r.machines {
		asked := m.node()
		if asked == nil {
			continue
		}
		found, err := r.why(m)
		said := make([]string, len(found))
		for i, f := range found {
			said[i] = fmt.Sprint(f.Kind, " ", f.What, " ", f.Why)
		}
		if m.node() == asked && !slices.ContainsFunc(said, cause.MatchString) {
			r.fail("unexplained", "%s has stalled a workload, and node %d says %q, %v", fault, m.id, said, err)
		}
	}
}

// After the loss of a leader, the other nodes hang while they store their votes.
func TestWhyAnswersWhileVotesHang(t *testing.T) {
	r := &trial{world: newCluster(t, 3)}
	r.create(&adminv1.Stream{Name: "a", Partitions: 6})
	r.machines[0].disk.Hung, r.machines[1].disk.Hung = true, true
	r.machines[2].kill()
	<-time.After(stall)
	r.checkCause("hungdisk")
}

func TestWhyIgnoresAStreamThatIsBeingDeleted(t *testing.T) {
	r := &trial{world: newCluster(t, 3)}
	r.spreadNodes(Link{25 * time.Millisecond, LAN.Jitter, LAN.BytesPerSecond})
	for before := time.Duration(0); before < 100*time.Millisecond; before += 10 * time.Millisecond {
		r.create(&adminv1.Stream{Name: "a", Partitions: 3})
		must(r.connect().Publish(r.ctx, client.Message{Subject: "a"}))
		cat := r.machines[0].node().Catalog
		var asked sync.WaitGroup
		for _, m := range r.machines {
			asked.Go(func() {
				<-time.After(before)
				if found := must(r.why(m)); len(found) > 0 {
					t.Errorf("%v after the purge, node %d finds %v", before, m.id, found)
				}
			})
		}
		must(cat.PurgeStream(r.ctx, cat.State().Stream("a").ID, catalog.WithForce()))
		asked.Wait()
	}
}

// A drain cannot fix a slow disk, but publishers stop waiting for it.
func TestDrainAdviceWorks(t *testing.T) {
	w := newClusterWithoutProbation(t)
	w.create(&adminv1.Stream{Name: "a"})
	m, c, acked := w.leader("a"), w.connect(), ledger{}
	m.disk.SyncTime = 200 * time.Millisecond
	offers := func() bool {
		w.publishMore(c, "a", 5, acked)
		return slices.ContainsFunc(must(w.why(m)), func(f diagnose.Finding) bool {
			return strings.Contains(f.Text(), fmt.Sprint("tidewire cluster drain ", m.id))
		})
	}
	w.until("the advice", offers)
	w.ok(w.admin(m, func(ctx context.Context, c *grpc.ClientConn) error {
		_, err := adminv1.NewClusterServiceClient(c).DrainNode(ctx, &adminv1.DrainNodeRequest{Node: uint64(m.id)})
		return err
	}), "drain")
	w.until("another leader", func() bool { return w.leader("a") != m && !offers() })
	began := time.Now()
	if w.publishMore(c, "a", 10, acked); time.Since(began) >= m.disk.SyncTime {
		t.Errorf("ten publishes take %v", time.Since(began))
	}
}

func TestWhyNamesCauseOfExit(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a"})
	faults["eio"](nil, w.machines[2])
	w.publishMore(w.connect(), "a", 3, ledger{})
	w.until("the error", func() bool { return strings.Contains(fmt.Sprint(must(w.why(w.machines[0]))), "input/output error") })
}

func TestWhyNamesSlowNetwork(t *testing.T) {
	w := newCluster(t, 3)
	faults["farnode"](nil, w.machines[2])
	<-time.After(stall)
	if found := must(w.why(w.machines[0])); len(found) != 1 || found[0].Kind != "network-slow" || found[0].About != "node 3" {
		t.Errorf("why finds %+v", found)
	}
}
