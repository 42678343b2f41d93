//go:build sim

package sim

import (
	"context"
	"encoding/json"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/consume"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/admin"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/consumers"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// In the data of releases before 0.3.0, each partition has its own copy of a consumer. These tests write such copies, and
// check how the catalog imports them. test/compat does that with stored data, but with all streams up.

func groupOf(filters ...string) wire.ConsumerConfig {
	return wire.ConsumerConfig{Kind: wire.KindPositions, Filters: filters}
}

// writeInto stores commands in partition 0 of a stream. Its leader does not look at them before beginImport.
func (w *world) writeInto(stream string, add func(*consumers.Commands)) {
	p := w.leader(stream).replica(w.leadersCatalog().Stream(stream).ID, 0)
	w.ok(consume.Of(p).Command(add), "write a copy")
}

// putCopy writes a copy of "billing" that continues at an offset.
func (w *world) putCopy(stream string, offset uint64, config wire.ConsumerConfig) {
	w.writeInto(stream, func(c *consumers.Commands) { c.Configure("billing", offset, &config) })
}

// beginImport puts the running nodes where a migration leaves them: no stream has reported its copies. No command does
// that, so it changes their catalogs in memory.
func (w *world) beginImport() {
	for _, m := range w.machines {
		if m.node() == nil {
			continue
		}
		state := m.node().Catalog.State()
		state.Consumers.Unsurveyed = make(map[uint64]bool)
		for id := range state.Streams {
			state.Consumers.Unsurveyed[id] = true
		}
	}
	for _, m := range w.machines {
		if m.node() == nil {
			continue
		}
		for a := range m.node().Consumers.Led {
			for _, c := range a.States("") {
				a.Changed(c.Name)
			}
		}
	}
}

func (w *world) awaitImport() {
	w.until("the import has ended", func() bool {
		table := w.leadersCatalog().Consumers
		return len(table.Imported)+len(table.Unsurveyed) == 0
	})
}

// withCopies writes a paused consumer into both streams. The result checks that it continues where it was.
func (b *billing) withCopies() (check func()) {
	b.put("a.x1 b.x1 a.x2 b.x2")
	config := groupOf("*.x")
	config.Expire = time.Hour
	for _, stream := range []string{"a", "b"} {
		b.putCopy(stream, 1, config)
		b.writeInto(stream, func(c *consumers.Commands) { c.Pause("billing", wire.PausedUntilResumed) })
	}
	return func() {
		b.t.Helper()
		b.lags(2)
		table := b.leadersCatalog().Consumers
		if got := table.Named("billing"); len(got) != 1 || got[0].Config.Expire != time.Hour || got[0].PausedUntil == 0 || got[0].Differed != "" {
			b.t.Fatalf("the catalog has %s", must(json.Marshal(table)))
		}
	}
}

func TestCrashInImportOfConsumers(t *testing.T) {
	atEveryStep(t, func(p *crashPoint) {
		p.boot(3)
		check := newBilling(p.world).withCopies()
		p.interrupt(p.machines[0], func() {
			p.beginImport()
			time.Sleep(500 * time.Millisecond)
		})
		check()
	})
}

// The member ran before the migration, so it knows no ID of its consumer.
func TestMemberReturnsDuringTheImport(t *testing.T) {
	b := newBilling(newCluster(t, 3))
	check := b.withCopies()
	b.beginImport()
	n := b.third.node()
	q := &wire.Consume{Consumer: "billing", Member: "m", Config: groupOf("*.x"), Join: wire.JoinAgain, Start: wire.Start{From: wire.FromNext}}
	_, err := consume.Of(b.third.replica(b.leadersCatalog().Stream("b").ID, 0)).Configure(b.soon(), q, n.Engine.As(auth.Identity{}).Applicant())
	b.is(err, nil)
	c := b.join("*.x")
	check()
	b.is(b.admin.ResumeConsumer(b.soon(), "billing"), nil)
	b.gets("a.x2 b.x2", c)
	b.awaitImport()
}

// No member has joined partition 1, so it begins at the time of the first join.
func TestImportStartsAPartitionWithoutACopy(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a", Partitions: 2})
	b := &billing{world: w, c: w.connect()}
	put := func(value string) {
		must(b.c.Publish(b.soon(), client.Message{Subject: "a.x", Value: []byte(value), Placement: client.ToPartition(1)}))
		time.Sleep(time.Second)
	}
	put("old")
	w.putCopy("a", 0, groupOf("a.x"))
	w.writeInto("a", func(c *consumers.Commands) { c.Since("billing", w.leader("a").node().Config().Clock().UnixMilli()) })
	time.Sleep(time.Second)
	put("new")
	w.beginImport()
	w.awaitImport()
	b.drains("a.x", "new", client.FromNext())
}

// The copy in stream a has a filter that matches a part of stream b, where a Kafka group has its name.
func TestImportLeavesAKafkaGroupItsStream(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a"})
	w.create(&adminv1.Stream{Name: "b", Partitions: 2})
	group := w.kafkaMemberAt(w.leaderOfCatalog(), w.connectKafka(), "billing", "b")
	w.until("a commit", func() bool { return group.commit(3) == nil })
	w.putCopy("a", 0, groupOf("*.x"))
	w.beginImport()
	w.awaitImport()
	if at, err := group.fetch(); at != 3 || err != nil {
		t.Errorf("the Kafka group is at %d, %v", at, err)
	}
	w.ok(group.commit(4), "commit")
}

func TestCopiesThatReturnAfterTheImport(t *testing.T) {
	b := newBilling(newCluster(t, 3))
	b.withCopies()
	b.writeInto("b", func(c *consumers.Commands) {
		c.Configure("audit", 2, &wire.ConsumerConfig{Kind: wire.KindQueue, Filters: []string{"b.x"}, MaxDeliveries: 3})
	})
	b.put("b.x3")
	b.whileDown(func() {
		b.beginImport()
		b.is(b.admin.DeleteConsumer(b.soon(), "billing"), nil)
		audit := admin.Consumer{Name: "audit", Filters: []string{"b.x"}, Queue: true, MaxDeliveries: 1, FromNext: true}
		b.is(b.admin.CreateConsumer(b.soon(), audit), context.DeadlineExceeded)
		_, err := b.admin.ConsumerInfo(b.soon(), "audit") // not that it is unknown
		b.is(err, context.DeadlineExceeded)
	})
	b.hasFilters("b.x")
	if got := must(b.admin.ConsumerInfo(b.soon(), "audit")); got.MaxDeliveries != 3 || got.Lag != 1 {
		t.Errorf("%+v", got)
	}
}

// Stream b is down during the import. Its copy has other filters, so it may belong to another application.
func TestOtherCopyReturnsAfterTheImport(t *testing.T) {
	b := newBilling(newCluster(t, 3))
	b.put("a.x1 b.y1 b.y2")
	b.putCopy("a", 1, groupOf("*.x"))
	b.putCopy("b", 1, groupOf("b.y"))
	b.whileDown(func() {
		b.beginImport()
		b.until("the import of a", func() bool { return b.leadersCatalog().Consumers.Named("billing") != nil })
	})
	b.hasFilters("*.x", "b.y")
	b.lags(1)
}

// Stream b is down during the import, so nobody knows whether it has a consumer with the name of that in stream a.
func TestNewSubjectsMergeNoCopyOfASilentStream(t *testing.T) {
	b := newBilling(newCluster(t, 3))
	b.putCopy("a", 0, groupOf("a.x", "c.x"))
	b.putCopy("b", 0, groupOf("b.x"))
	b.whileDown(func() {
		b.beginImport()
		b.until("the import of a", func() bool { return b.leadersCatalog().Consumers.Named("billing") != nil })
		update := catalog.StreamUpdate{Subjects: []string{"b.>", "c.x"}}
		_, err := b.machines[0].node().Engine.As(auth.Identity{}).UpdateStream(b.soon(), "b", update, false)
		b.is(err, &wire.Error{Code: wire.CodeUndecided})
	})
}

// The application has narrowed its filter, and left a copy with the old one in stream a.
func TestImportedStaleCopyBlocksNoStream(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a", Subjects: []string{"a.x"}})
	w.create(&adminv1.Stream{Name: "eu", Subjects: []string{"b.x"}})
	b := &billing{world: w, c: w.connect()}
	b.put("a.x1 b.x1")
	w.putCopy("a", 1, groupOf(">"))
	w.putCopy("eu", 1, groupOf("b.>"))
	w.beginImport()
	w.awaitImport()

	w.create(&adminv1.Stream{Name: "asia", Subjects: []string{"b.y"}})
	b.put("b.y2 a.x2")
	b.drains("b.>", "b.y2")
	b.drains(">", "a.x2") // the two become one, with the offsets of both
}
