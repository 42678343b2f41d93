//go:build sim

package sim

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kgo"
	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// witness is what a reader has received.
type witness struct {
	offsets []uint64
	errors  []error
}

func (r *witness) note(offset uint64, err error) {
	if err != nil {
		r.errors = append(r.errors, err)
	} else {
		r.offsets = append(r.offsets, offset)
	}
}

// hasNew returns nil if the reader has the 30 records after the recovery.
func (r *witness) hasNew() error {
	for offset := uint64(resumed); offset < resumed+30; offset++ {
		if !slices.Contains(r.offsets, offset) {
			return fmt.Errorf("it has the offsets %v and the errors %v", r.offsets, r.errors)
		}
	}
	return nil
}

// witnesses starts readers of stream "a".
func (w *world) witnesses() map[string]*witness {
	all := map[string]*witness{"subscription": {}, "group": {}, "queue": {}, "kafka": {}, "nats": {}}
	go func() {
		for r, err := range must(w.connect().Subscribe(w.ctx, "a", client.FromFirst())).All(w.ctx) {
			all["subscription"].note(r.Offset, err)
		}
	}()
	go func() {
		for r, err := range must(w.connect().Consumer(w.ctx, "group", "a")).All(w.ctx) {
			all["group"].note(r.Offset, err)
		}
	}()
	go func() {
		for d, err := range must(w.connect().Queue(w.ctx, "queue", "a")).All(w.ctx) {
			if all["queue"].note(d.Offset, err); err == nil {
				d.Ack()
			}
		}
	}()
	go func() {
		for c := w.connectKafka(kgo.ConsumeTopics("a")); w.ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
			c.PollFetches(w.ctx).EachRecord(func(r *kgo.Record) { all["kafka"].note(uint64(r.Offset), nil) })
		}
	}()
	js := w.connectNATS(w.machines[0].ip.String() + natsPort)
	must(must(js.CreateConsumer(w.ctx, "a", jetstream.ConsumerConfig{Durable: "d"})).Consume(func(m jetstream.Msg) {
		if m.Headers().Get("Tidewire-Missed") != "" {
			all["nats"].note(0, client.ErrDataLoss)
		}
		all["nats"].note(must(m.Metadata()).Sequence.Stream-1, m.Ack())
	}))
	return all
}

// Each reader has read ten records that are lost, and more than ten new ones follow.
func TestRecoveryTellsReaders(t *testing.T) {
	w := newCluster(t, 5)
	w.create(&adminv1.Stream{Name: "a"})
	readers := w.witnesses()
	acked := w.loseMajority()
	must(w.recoverPartition("a"))
	c := w.connect()
	w.publishMore(c, "a", 30, acked)
	for _, name := range []string{"subscription", "group", "queue", "nats"} {
		w.await(name, patience, readers[name].hasNew)
		if got := readers[name].errors; !errors.Is(errors.Join(got...), client.ErrDataLoss) {
			t.Errorf("the %s was told %v", name, got)
		}
	}
	time.Sleep(10 * time.Second) // the partition gets new replicas and another leader
	js := w.connectNATS(w.machines[0].ip.String() + natsPort)
	if state := must(js.Stream(w.ctx, "a")).CachedInfo().State; state.Msgs != 40 {
		t.Errorf("NATS counts %+v", state)
	}
	if time.Sleep(time.Minute); slices.Contains(readers["kafka"].offsets, resumed) {
		t.Error("the Kafka reader has passed the loss")
	}
	h := w.newHost()
	web := http.Client{Transport: &http.Transport{DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
		return h.DialContext(ctx, address)
	}}}
	answer := must(web.Get("http://" + w.machines[0].address() + "/v1/records/a/0?from=20"))
	defer answer.Body.Close()
	if body := string(must(io.ReadAll(answer.Body))); !strings.Contains(body, "DATA_LOSS") {
		t.Errorf("HTTP returns %s", body)
	}
	lastBeginsAt8 := func(ctx context.Context) error {
		for r, err := range must(c.Subscribe(ctx, "a", client.FromLastN(32))).All(ctx) {
			if err != nil || r.Offset != 8 {
				t.Errorf("the last 32 records begin at %d: %v", r.Offset, err)
			}
			break
		}
		return ctx.Err()
	}
	w.succeeds("last", 5*time.Second, lastBeginsAt8)
	missing := func() bool {
		_, err := must(js.Stream(w.ctx, "a")).GetLastMsgForSubject(w.ctx, "a.other")
		return errors.Is(err, jetstream.ErrMsgNotFound)
	}
	before := missing()
	w.ok(w.dismissLosses("a"), "dismiss")
	w.await("kafka", time.Minute, readers["kafka"].hasNew)
	if after := missing(); before || !after {
		t.Errorf("NATS is sure that a subject has no message: %v before the dismissal, %v after it", before, after)
	}
	w.succeeds("last", 5*time.Second, lastBeginsAt8)
	for name, r := range w.witnesses() {
		if name == "kafka" || name == "subscription" { // they begin at the first record
			w.await(name, time.Minute, r.hasNew)
		}
	}
	w.checkStored("a", 1, acked)
}

// Clients take a leader with a lower epoch than that of their last ack for a deposed one.
func TestRecoveryRaisesTheEpoch(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a", Replicas: 1})
	m := w.placeOn("a", 2)[0]
	publish := func() uint64 { return must(w.connect().Publish(w.ctx, client.Message{Subject: "a"})).Epoch }
	before := publish()
	m.loseDisk()
	w.heal()
	w.await("recovery", time.Minute, w.settled)
	if after := publish(); after <= before {
		t.Errorf("the epoch has gone from %d to %d", before, after)
	}
}

// A producer whose acknowledged records are lost can continue.
func TestRecoveryKeepsProducers(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a", Replicas: 1})
	m, c := w.placeOn("a", 3)[0], w.connect()
	w.publishMore(c, "a", 5, ledger{})
	m.loseDisk()
	m.start()
	w.await("recovery", time.Minute, w.restored)
	w.succeeds("publish", 10*time.Second, publishOne(c, "a"))
}

// Skipped offsets are no records: they push none out of a limit, and survive compaction and tiering.
func TestRecoveryKeepsOlderRecords(t *testing.T) {
	for name, stream := range map[string]*adminv1.Stream{
		"limit":     {Name: "a", Retention: &adminv1.Retention{MaxRecords: 300}},
		"tiered":    {Name: "a", Tiering: &adminv1.Tiering{LocalBytes: 1}, Retention: &adminv1.Retention{MaxRecords: 300}},
		"compacted": {Name: "a", KeepLatest: 1},
	} {
		t.Run(name, func(t *testing.T) {
			w, objects := newWorld(t), t.TempDir()
			w.configure = func(_ *machine, c *env.Config) { c.TieringStore = objects }
			w.boot(5)
			w.create(stream)
			acked := w.loseMajority()
			must(w.recoverPartition("a"))
			c := w.connect()
			w.publishMore(c, "a", 200, acked)
			for i := 0; i < 1000 && stream.KeepLatest > 0; i++ {
				must(c.Publish(w.ctx, client.Message{Subject: "a", Key: []byte("k"), Value: valueOf(fmt.Sprint("k", i))}))
			}
			w.heal()
			w.ok(w.dismissLosses("a"), "dismiss")
			time.Sleep(2 * time.Minute)
			w.placeOn("a", 4, 5, 1)
			w.checkStored("a", 1, acked)
		})
	}
}

// The copy of a recovered partition has its gap, and must not count that against a limit either.
func TestRecoveryOfASource(t *testing.T) {
	w := newCluster(t, 1)
	w.create(&adminv1.Stream{Name: "copy", Restoring: true, Retention: &adminv1.Retention{MaxRecords: 300}})
	catalog := w.machines[0].node().Catalog
	w.ok(w.admin(w.machines[0], func(ctx context.Context, conn *grpc.ClientConn) error {
		request := &adminv1.RestoreRecordsRequest{Id: catalog.State().Stream("copy").ID, EndOffset: resumed}
		_, err := adminv1.NewStreamServiceClient(conn).RestoreRecords(ctx, request)
		return err
	}), "restore")
	p := w.machines[0].replica(catalog.State().Stream("copy").ID, 0)
	if records, offsets := p.Span(0, p.High()), p.OffsetsOfNewest(300); records != 0 || offsets != resumed+300 {
		t.Errorf("the copy counts %d records, and keeps %d offsets", records, offsets)
	}
	w.await("finding", 0, w.healthy)
}

func TestLossOutlastsRetention(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a", Replicas: 1, Retention: &adminv1.Retention{MaxRecords: 50}})
	m, acked := w.placeOn("a", 3)[0], ledger{}
	w.publishMore(w.connect(), "a", 30, acked)
	for m.cutPower(); !m.flipBit(); {
	}
	m.start()
	w.awaitFinding("No node has a good copy", "tidewire partition dismiss a 0")
	w.publishMore(w.connect(), "a", 300, acked)
	w.await("retention", time.Minute, w.restored)
	w.placeOn("a", 2)
	w.awaitFinding("has lost the records at offsets", "tidewire partition dismiss a 0")
	w.ok(w.dismissLosses("a"), "dismiss")
	w.await("finding", time.Second, w.healthy)
}

func TestLossIsDismissedWhileOnDisk(t *testing.T) {
	w := newCluster(t, 1)
	w.create(&adminv1.Stream{Name: "a"})
	m := w.machines[0]
	w.publishMore(w.connect(), "a", 30, ledger{})
	for m.cutPower(); !m.flipBit(); {
	}
	m.start()
	w.awaitFinding("tidewire partition dismiss a 0")
	w.ok(w.dismissLosses("a"), "dismiss")
	m.cutPower()
	m.start()
	time.Sleep(time.Minute)
	w.await("finding", 0, w.restored)
	w.await("finding", 0, w.healthy)
}
