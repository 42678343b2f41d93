//go:build sim

package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/diagnose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// coordinator returns the machine that leads the catalog.
func (w *world) coordinator() *machine {
	i := -1
	w.until("a coordinator", func() bool {
		i = slices.IndexFunc(w.machines, func(m *machine) bool { return m.node() != nil && m.node().Catalog.Leads() })
		return i >= 0
	})
	return w.machines[i]
}

// rollUnderKafka restarts each node while franz-go runs with its defaults. No record or commit may fail, the group must
// not rebalance, and it reads each record once.
func (w *world) rollUnderKafka(partitions uint32) {
	for _, m := range w.machines {
		w.until("the node sees that its disk has room", func() bool { return !m.node().Disk.Space.Full.Load() })
	}
	w.create(&adminv1.Stream{Name: "rolled", Partitions: partitions})
	ctx, cancel := context.WithCancel(w.ctx)
	defer cancel()
	acked, seen := ledger{}, ledger{}
	var members []*kgo.Client
	for range 2 {
		m := w.defaultKafka(kgo.ConsumerGroup("rolled"), kgo.ConsumeTopics("rolled"), kgo.DisableAutoCommit())
		members = append(members, m)
		go func() {
			for ; ctx.Err() == nil; time.Sleep(time.Millisecond) {
				records := m.PollFetches(ctx).Records()
				if len(records) > 0 {
					w.ok(m.CommitRecords(w.ctx, records...), "Kafka commit")
				}
				for _, record := range records {
					if seen.has(idOf(record.Value)) {
						w.fail("duplicate", "the group reads %d/%d again", record.Partition, record.Offset)
					}
					seen.addKafka(record)
				}
			}
		}()
	}
	generations := func() (all []string) {
		time.Sleep(10 * time.Second) // for the heartbeats
		for _, m := range members {
			all = append(all, fmt.Sprint(m.GroupMetadata()))
		}
		return all
	}
	before, producer, rolling := generations(), w.defaultKafka(kgo.DefaultProduceTopic("rolled")), true
	go func() {
		for i := 0; rolling; i++ {
			producer.Produce(w.ctx, kgo.KeySliceRecord(fmt.Append(nil, i), valueOf(fmt.Sprint(i))), func(record *kgo.Record, err error) {
				if w.ok(err, "Kafka produce") {
					acked.addKafka(record)
				}
			})
			time.Sleep(100 * time.Millisecond)
		}
	}()
	for _, m := range w.machines {
		time.Sleep(2 * time.Second)
		m.stop()
		time.Sleep(time.Second)
		m.start()
		w.await("restart", patience, w.settled)
	}
	rolling = false
	w.ok(producer.Flush(w.ctx), "Kafka flush")
	w.awaitDelivered("rolled", acked, seen)
	if after := generations(); !slices.Equal(before, after) || len(acked) == 0 {
		w.fail("rebalance", "the members were %q, and are %q after %d records", before, after, len(acked))
	}
}

func TestKafkaRollingRestart(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			w := newWorld(t)
			w.link.Delay = 25 * time.Millisecond
			w.boot(nodes)
			w.rollUnderKafka(100)
		})
	}
}

func TestKafkaCoordinatorTellsMembersBeforeItStops(t *testing.T) {
	w := newCluster(t, 3)
	m := w.kafkaMemberAt(w.coordinator(), w.connectKafka(), "g", "a")
	heartbeat := func() error {
		_, err := askKafka(m, &kmsg.HeartbeatRequest{Group: m.group, MemberID: m.id, Generation: m.generation},
			func(r *kmsg.HeartbeatResponse) int16 { return r.ErrorCode })
		return err
	}
	w.ok(cmp.Or(m.join(), heartbeat()), "join")
	old, stopped := m.at.node(), make(chan struct{})
	go func() { m.at.stop(); close(stopped) }()
	w.until("the handover", func() bool { return !old.Catalog.Leads() })
	_ = m.commit(1)             // sarama sends the next heartbeat to the same node, whatever the answer
	time.Sleep(3 * time.Second) // its heartbeat interval
	if err := heartbeat(); !errors.Is(err, kerr.NotCoordinator) {
		t.Errorf("the next heartbeat gets %v", err)
	}
	<-stopped
	m.at = w.coordinator()
	w.ok(heartbeat(), "heartbeat")
}

func TestKafkaCommitOfDeposedCoordinator(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a"})
	old := w.kafkaMemberAt(w.coordinator(), w.connectKafka(), "g", "a")
	w.ok(cmp.Or(old.join(), old.commit(5)), "the first member")
	old.at.isolate()
	late := make(chan error)
	go func() { late <- old.commit(10) }()
	next := w.kafkaMemberAt(nil, w.connectKafka(), "g", "a")
	w.catch("the commit of the next member", time.Minute, 10*time.Millisecond, func() bool {
		next.at = pick(w.machines...)
		return next.at != old.at && next.join() == nil && next.commit(90) == nil
	})
	w.heal()
	err := <-late
	w.await("the end of the partition", patience, w.settled)
	if next.at = w.coordinator(); err == nil || must(next.fetch()) != 90 {
		t.Errorf("the late commit gets %v, and the group is at %d", err, must(next.fetch()))
	}
}

func TestKafkaGroupsBesidePartitionWithoutLeader(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a"})
	kafka, lone := w.connectKafka(), ""
	for i := 0; lone == "" || w.leader(lone) == w.coordinator(); i++ {
		lone = fmt.Sprint("lone", i)
		w.create(&adminv1.Stream{Name: lone, Replicas: 1})
	}
	fine, stuck := w.kafkaMemberAt(w.coordinator(), kafka, "fine", "a"), w.kafkaMemberAt(w.coordinator(), kafka, "stuck", lone)
	w.ok(cmp.Or(fine.commit(1), stuck.commit(2)), "commit")
	w.until("the first sweep", func() bool { return fine.at.node().Catalog.State().KafkaGroups["/unswept"] != nil })
	w.leader(lone).kill()
	time.Sleep(time.Minute)

	all := func(m *kafkaMember) (*kmsg.OffsetFetchResponse, error) {
		return askKafka(m, &kmsg.OffsetFetchRequest{Group: m.group}, func(r *kmsg.OffsetFetchResponse) int16 { return r.ErrorCode })
	}
	remove := func(m *kafkaMember) error {
		_, err := askKafka(m, &kmsg.DeleteGroupsRequest{Groups: []string{m.group}}, func(r *kmsg.DeleteGroupsResponse) int16 { return r.Groups[0].ErrorCode })
		return err
	}
	began := time.Now()
	listed := must(askKafka(fine, new(kmsg.ListGroupsRequest), func(r *kmsg.ListGroupsResponse) int16 { return r.ErrorCode }))
	if got := must(all(fine)); len(listed.Groups) != 2 || len(got.Topics) != 1 || got.Topics[0].Partitions[0].Offset != 1 {
		t.Errorf("the groups are %+v, and the offsets %+v", listed, got)
	}
	if w.ok(cmp.Or(remove(fine), fine.commit(3)), "delete and commit"); time.Since(began) > time.Second {
		t.Errorf("the requests took %v", time.Since(began))
	}
	if _, err := all(stuck); !errors.Is(err, kerr.CoordinatorLoadInProgress) || !errors.Is(remove(stuck), kerr.CoordinatorLoadInProgress) {
		t.Errorf("the group of the partition gets %v and %v", err, remove(stuck))
	}
}

func TestKafkaGroupExpiry(t *testing.T) {
	const expiry = 5 * time.Minute
	w := newWorld(t)
	w.boot(1)
	w.create(&adminv1.Stream{Name: "a"})
	node, kafka := w.machines[0], w.connectKafka()
	group := func(name string) *kafkaMember { return w.kafkaMemberAt(node, kafka, name, "a") }
	restart := func(expiry time.Duration) {
		w.configure = func(_ *machine, c *env.Config) { c.KafkaGroupExpiry = expiry }
		node.stop()
		node.start()
		w.await("restart", time.Minute, w.settled)
		kafka = w.connectKafka()
	}
	names := []string{"alone", "dead", "member", "native", "sought"}
	remain := func(after time.Duration, want ...string) {
		t.Helper()
		time.Sleep(after)
		if got := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return must(group(name).fetch()) < 0 }); !slices.Equal(got, want) {
			t.Fatalf("%v have offsets, want %v", got, want)
		}
	}
	for _, name := range names {
		w.ok(group(name).commit(0), "commit")
	}
	native := w.connect()
	w.publishMore(native, "a", 1, ledger{})
	_ = must(native.Consumer(w.ctx, "native", ">")).Each(w.ctx, func(client.Record) error { return io.EOF })
	_ = native.Close()
	restart(0)
	remain(expiry+time.Minute, names...)

	restart(expiry)
	w.ok(group("member").join(), "join")
	remain(expiry-time.Minute, names...)
	w.ok(group("alone").commit(0), "commit")
	w.seekGroup(node, "sought", 1)
	remain(expiry-time.Minute, "alone", "member", "native", "sought")
	remain(4*time.Minute, "member", "native")
	if stored := node.node().Catalog.State().KafkaGroups; stored["dead"] != nil || stored["alone"] != nil {
		t.Errorf("the catalog has %v", slices.Collect(maps.Keys(stored)))
	}

	w.ok(group("alone").commit(0), "commit")
	node.skew = 24 * time.Hour
	remain(2*time.Minute, "alone", "member", "native")
}

func TestKafkaGroupExpiryAfterSeekAndFailover(t *testing.T) {
	const expiry = 3 * time.Minute
	w := newWorld(t)
	w.configure = func(_ *machine, c *env.Config) { c.KafkaGroupExpiry = expiry }
	w.boot(3)
	topic := ""
	for i := 0; topic == "" || w.leader(topic) == w.coordinator(); i++ {
		topic = fmt.Sprint("a", i)
		w.create(&adminv1.Stream{Name: topic})
	}
	w.publishMore(w.connect(), topic, 1, ledger{})
	kafka := w.connectKafka()
	sought, dead := w.kafkaMemberAt(w.coordinator(), kafka, "sought", topic), w.kafkaMemberAt(w.coordinator(), kafka, "dead", topic)
	w.ok(cmp.Or(sought.commit(0), dead.commit(0)), "commit")
	time.Sleep(expiry - time.Minute) // the groups age, in virtual time
	w.seekGroup(w.leader(topic), "sought", 1)
	w.leader(topic).kill()
	w.outlives(sought, dead, expiry)
}

func TestKafkaGroupExpiryEnabledAfterSeek(t *testing.T) {
	w := newCluster(t, 1)
	w.create(&adminv1.Stream{Name: "a"})
	node := w.machines[0]
	group := func(name string) *kafkaMember { return w.kafkaMemberAt(node, w.connectKafka(), name, "a") }
	w.ok(cmp.Or(group("sought").commit(0), group("dead").commit(0)), "commit")
	w.publishMore(w.connect(), "a", 1, ledger{})
	w.until("the first sweep", func() bool { return node.node().Catalog.State().KafkaGroups["/unswept"] != nil })
	w.seekGroup(node, "sought", 1)
	w.configure = func(_ *machine, c *env.Config) { c.KafkaGroupExpiry = time.Minute }
	node.stop()
	node.start()
	w.await("restart", time.Minute, w.settled)
	w.outlives(group("sought"), group("dead"), 3*time.Minute)
}

// outlives waits until one group has expired. The other must still be at offset 1.
func (w *world) outlives(sought, dead *kafkaMember, limit time.Duration) {
	w.catch("the expiry", limit, time.Second, func() bool { return dead.at.node().Catalog.State().KafkaGroups[dead.group] == nil })
	if got := [2]int64{must(sought.fetch()), must(dead.fetch())}; got != [2]int64{1, -1} {
		w.fail("expiry", "the groups with and without a seek are at %v", got)
	}
}

func (w *world) seekGroup(at *machine, name string, offset uint64) {
	w.ok(w.admin(at, func(ctx context.Context, c *grpc.ClientConn) error {
		_, err := adminv1.NewConsumerServiceClient(c).SeekConsumer(ctx,
			&adminv1.SeekConsumerRequest{Consumer: name, To: &adminv1.SeekConsumerRequest_Offset{Offset: offset}})
		return err
	}), "seek")
}

func TestIdleKafkaGroupsGiveOneFinding(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a"})
	w.publishMore(w.connect(), "a", 10, ledger{})
	kafka := w.connectKafka()
	for i := range 500 {
		w.ok(w.kafkaMemberAt(w.coordinator(), kafka, fmt.Sprint("run-", i), "a").commit(1), "commit")
	}
	hung := w.kafkaMemberAt(w.coordinator(), kafka, "hung", "a")
	w.ok(cmp.Or(hung.join(), hung.commit(1)), "commit")
	time.Sleep(2 * time.Minute)
	n := w.machines[1].node()
	for _, s := range []*diagnose.Snapshot{n.Manager.Admin.Snapshot(w.ctx, n.Consumers.Routine), n.Manager.Admin.Snapshot(w.ctx, n.Consumers.Watched)} {
		found := s.Why(diagnose.Target{}).Findings.Serious()
		if len(found) != 2 || found[0].Kind != "consumer-stuck" || found[0].About != "consumer hung" || found[1].Kind != "groups-idle" {
			t.Errorf("%d findings, such as %+v", len(found), found[:min(len(found), 3)])
		}
	}
	all, _ := n.Consumers.Consumers(w.ctx, "")
	if watched, _ := n.Consumers.Watched(w.ctx); len(watched) != 2 || len(all) != 501 || all[500].Left != 9 {
		t.Errorf("the nodes watch %d of %d groups", len(watched), len(all))
	}
}
