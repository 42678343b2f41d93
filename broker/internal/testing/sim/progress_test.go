//go:build sim

package sim

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/testing/crashfs"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// lastingFaults hit one node, so clients must make progress while they last.
var lastingFaults = []string{"kill", "power", "stop", "isolate", "oneway", "hungdisk", "fulldisk", "eio", "clock", "freeze", "stutter", "stalls"}

var progressLimit = flag.Duration("limit", 20*time.Second, "how long a call may take while a fault lasts")

// prober makes calls while a fault lasts.
type prober struct {
	*trial
	client             *client.Client
	fault              string
	round              int
	keyOf              map[uint32][]byte // a key of each partition that has records
	subscribed, queued ledger
}

// checkProgress harms one node of a healthy cluster, and heals it only after clients have published, read and created a
// stream. If that node is down, they do so again after a second fault. Then it starts again.
func (r *trial) checkProgress(names []string) {
	r.create(&adminv1.Stream{Name: "probe", Partitions: r.takePartitions(3)})
	p := &prober{trial: r, client: r.connect(), keyOf: map[uint32][]byte{}, subscribed: ledger{}, queued: ledger{}}
	reader := r.connect()
	s, q := must(reader.Subscribe(r.ctx, "probe", client.FromFirst())), must(reader.Queue(r.ctx, "probers", "probe"))
	go s.Each(r.ctx, func(rec client.Record) error { p.subscribed.add(rec); return nil })
	go q.Each(r.ctx, func(d client.Delivery) error { p.queued.add(d.Record); return nil })

	for end := time.Now().Add(*flagFor); time.Now().Before(end); {
		r.await("unsettled", patience, r.settled)
		time.Sleep(rand.N(6 * time.Second))
		if rand.N(2) == 0 {
			r.inject(pick("move", "transfer"), pick(r.machines...))
			time.Sleep(rand.N(10 * time.Millisecond << rand.N(7)))
		}
		p.fault = pick(names...)
		m := pick(r.machines...)
		r.inject(p.fault, m)
		if p.probe(); slices.Contains(endingFaults, p.fault) {
			p.secondFault(m, pick(names...))
			p.probe()
		}
		r.heal()
	}
}

// secondFault harms another node while one stays down. With five replicas it lasts. With three, the two nodes that
// are left must continue after it.
func (p *prober) secondFault(down *machine, fault string) {
	m := p.machines[(down.id+rand.N(len(p.machines)-1))%len(p.machines)]
	lasts := p.replicas == 5
	p.fault += " and " + fault
	p.counts["second faults"]++
	if fault == "power" && !lasts {
		p.tearFollowerWrite(m) // a leader with a torn write would have to wait for the node that is down
	} else {
		p.inject(fault, m)
	}
	if lasts {
		return
	}
	time.Sleep(rand.N(10 * time.Second))
	down.staysDown = true
	p.heal()
	down.staysDown = false
}

// tearFollowerWrite cuts the power of a machine while it writes a large record as a follower. If it follows no
// partition, it loses its power while it is idle.
func (p *prober) tearFollowerWrite(m *machine) {
	time.Sleep(3 * time.Second) // for the other writes to end
	st := m.node().Catalog.State().Stream("probe")
	value := fmt.Append(nil, "torn", p.round, " ", strings.Repeat("x", largeValueBytes))
	for number := range st.Partitions {
		if replica := m.replica(st.ID, number); p.keyOf[uint32(number)] == nil || replica == nil || replica.Leads() {
			continue
		}
		m.disk.OnStep = func(op crashfs.Op, name string) error {
			if op == crashfs.OpSync && m.run != nil && bytes.Contains(m.disk.Files().ReadFile(name), value) {
				p.inject("power", m)
			}
			return nil
		}
		large := client.Message{Subject: "probe", Key: p.keyOf[uint32(number)], Value: value}
		p.ok(p.client.PublishAsync(p.ctx, large, nil), "publish")
		return
	}
	p.inject("power", m)
}

func (p *prober) probe() {
	time.Sleep(rand.N(10 * time.Millisecond << rand.N(10)))
	probes := []func(int){p.probeRecords, p.probeNewStream}
	for _, i := range rand.Perm(len(probes)) {
		probes[i](p.round)
	}
	p.round++
}

// step ends the test unless a call succeeds within the limit. It repeats a call that fails, as an application would.
func (p *prober) step(what string, call func(context.Context) error) {
	began := time.Now()
	ctx, cancel := context.WithTimeout(p.ctx, *progressLimit)
	defer cancel()
	if err := within(*progressLimit, func() error { return call(ctx) }); err != nil {
		p.fail("stalled", "%s during %s: %v", what, p.fault, err)
		p.t.FailNow()
	}
	p.counts["calls"]++
	if took := time.Since(began); took > 2*time.Second {
		p.t.Logf("%s during %s took %.1f s", what, p.fault, took.Seconds())
	}
}

func (p *prober) probeRecords(round int) {
	for key := range 6 {
		id := fmt.Sprint(round, "/", key)
		var ack client.Ack
		p.step("publish", func(ctx context.Context) (err error) {
			ack, err = p.client.Publish(ctx, client.Message{Subject: "probe", Key: []byte(id), Value: p.value(id)})
			return err
		})
		p.step("fetch", func(ctx context.Context) error {
			_, err := p.client.Fetch(ctx, "probe", ack.Partition, client.FromOffset(ack.Offset), client.Linearizable())
			return err
		})
		p.keyOf[ack.Partition] = []byte(id)
		acked := ledger{id: {ack.Partition, ack.Offset}}
		p.step("subscription", func(context.Context) error { return p.subscribed.covers(acked) })
		p.step("queue", func(context.Context) error { return p.queued.covers(acked) })
	}
}

func (p *prober) probeNewStream(round int) {
	name, tries := "", 0
	p.step("create", func(ctx context.Context) error {
		tries++
		name = fmt.Sprint("new", round, "-", tries)
		_, err := p.client.CreateStream(ctx, client.StreamConfig{Name: name, Replicas: p.replicas})
		return err
	})
	p.step("first publish", func(ctx context.Context) error {
		_, err := p.client.Publish(ctx, client.Message{Subject: name})
		return err
	})
}
