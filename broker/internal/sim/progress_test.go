//go:build sim

package sim

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// lastingFaults hit one node, so clients must make progress while they last.
var lastingFaults = []string{"kill", "power", "stop", "isolate", "oneway", "hungdisk", "fulldisk", "eio", "clock"}

var progressLimit = flag.Duration("limit", 20*time.Second, "how long a call may take while a fault lasts")

// prober makes calls while a fault lasts.
type prober struct {
	*trial
	client             *client.Client
	fault              string
	subscribed, queued ledger
}

// checkProgress harms one node of a healthy cluster, and heals it only after clients have published, read and created a
// stream. Then it starts again.
func (r *trial) checkProgress(names []string) {
	r.create(&adminv1.Stream{Name: "probe", Partitions: 3})
	p := &prober{trial: r, client: r.connect(), subscribed: ledger{}, queued: ledger{}}
	reader := r.connect()
	s, q := must(reader.Subscribe(r.ctx, "probe", client.FromFirst())), must(reader.Queue(r.ctx, "probers", "probe"))
	go s.Each(r.ctx, func(rec client.Record) error { p.subscribed.add(rec); return nil })
	go q.Each(r.ctx, func(d client.Delivery) error { p.queued.add(d.Record); return nil })

	for round, end := 0, time.Now().Add(*flagFor); time.Now().Before(end); round++ {
		r.await("unsettled", patience, r.settled)
		time.Sleep(rand.N(6 * time.Second))
		if rand.N(2) == 0 {
			r.inject(pick("move", "transfer"), pick(r.machines...))
			time.Sleep(rand.N(10 * time.Millisecond << rand.N(7)))
		}
		p.fault = pick(names...)
		r.inject(p.fault, pick(r.machines...))
		time.Sleep(rand.N(10 * time.Millisecond << rand.N(10)))
		probes := []func(int){p.probeRecords, p.probeNewStream}
		for _, i := range rand.Perm(len(probes)) {
			probes[i](round)
		}
		r.heal()
	}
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
			ack, err = p.client.Publish(ctx, client.Message{Subject: "probe", Key: []byte(id), Value: []byte(id)})
			return err
		})
		p.step("fetch", func(ctx context.Context) error {
			_, err := p.client.Fetch(ctx, "probe", ack.Partition, client.FromOffset(ack.Offset), client.Linearizable())
			return err
		})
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
		_, err := p.client.CreateStream(ctx, client.StreamConfig{Name: name, Replicas: 3})
		return err
	})
	p.step("first publish", func(ctx context.Context) error {
		_, err := p.client.Publish(ctx, client.Message{Subject: name})
		return err
	})
}
