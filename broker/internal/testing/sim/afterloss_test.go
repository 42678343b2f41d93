//go:build sim

package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func errorOf[T any](_ T, err error) error { return err }

func TestKeysAfterARecovery(t *testing.T) {
	w := newCluster(t, 5)
	w.create(&adminv1.Stream{Name: "a", KeepLatest: 1})
	w.loseMajority()
	must(w.recoverPartition("a"))
	kv, value := w.connect().KV("a"), []byte("new")
	must(kv.Update(w.ctx, "1", value, must(kv.Put(w.ctx, "1", value))))
	must(kv.Get(w.ctx, "1"))
	check := func(want error) {
		for name, err := range map[string]error{
			"get":    errorOf(kv.Get(w.ctx, "2")),
			"list":   errorOf(kv.Keys(w.ctx)),
			"update": errorOf(kv.Update(w.ctx, "3", value, 3)),
			"create": errorOf(kv.Create(w.ctx, "15", value)),
		} {
			if !errors.Is(err, want) {
				t.Errorf("%s: %v, want %v", name, err, want)
			}
		}
	}
	check(client.ErrDataLoss)
	if _, err := kv.Get(w.ctx, "16"); !errors.Is(err, client.ErrDataLoss) {
		t.Errorf("get of a lost key: %v", err)
	}
	w.ok(w.dismissLosses("a"), "dismiss")
	time.Sleep(time.Second)
	check(nil)
}

func TestLastRecordsAfterARecovery(t *testing.T) {
	w := newCluster(t, 5)
	w.create(&adminv1.Stream{Name: "a", Retention: &adminv1.Retention{MaxRecords: 1000}})
	acked := w.loseMajority()
	must(w.recoverPartition("a"))
	time.Sleep(10 * time.Second)
	c := w.connect()
	begins := func(n int, want uint64) {
		got, err := c.Fetch(w.ctx, "a", 0, client.FromLastN(n))
		if err != nil || len(got.Records) == 0 || got.Records[0].Offset != want {
			t.Errorf("the last %d records do not begin at %d: %v", n, want, err)
		}
	}
	begins(1, 9)
	for r, err := range must(c.Consumer(w.ctx, "last", "a", client.FromLast())).All(w.ctx) {
		if err != nil || r.Offset != 9 {
			t.Errorf("a consumer begins at %d: %v", r.Offset, err)
		}
		break
	}
	w.publishMore(c, "a", 3, acked)
	begins(3, resumed)
	begins(5, 8)
	w.ok(w.dismissLosses("a"), "dismiss")
	begins(5, 8)
	begins(50, 0)
}

// loseEverywhere corrupts a record of stream a on all nodes, and waits until the catalog knows the loss.
func (w *world) loseEverywhere(text string) {
	time.Sleep(time.Second)
	for _, m := range w.machines {
		m.stop()
		m.corruptText(text)
	}
	w.heal()
	w.await("recovery", time.Minute, w.settled)
	w.readAround(w.machines[0])
	w.awaitFinding("tidewire partition dismiss a 0")
}

func TestReaderMakesALossKnown(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a"})
	w.publishNamed(ledger{}, "doomed")
	w.publishMore(w.connect(), "a", 100, ledger{}) // then only a reader finds the corruption
	for _, m := range w.machines {
		m.stop()
		m.corruptText("doomed")
	}
	w.heal()
	w.await("recovery", time.Minute, w.settled)
	w.readAround(w.machines[0])
	if w.leadersCatalog().Streams[1].Partitions[0].LossOf(0, 1) == nil {
		t.Error("a reader has passed the loss, and retention could remove it before the catalog has it")
	}
}

func TestKnownLossWaitsForNoNode(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a"})
	w.publishNamed(ledger{}, "first", "doomed", "third")
	w.loseEverywhere("doomed")
	w.machines[2].stop()
	if stored, lost := w.readAround(w.machines[0]); len(stored) != 2 || len(lost) != 1 {
		t.Errorf("read %v, and lost %v", stored, lost)
	}
}

func TestLostRecordIsNoDuplicate(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a"})
	publish := func(ids ...string) (offsets []uint64) {
		for _, id := range ids {
			offsets = append(offsets, must(w.connect().Publish(w.ctx, client.Message{Subject: "a", ID: id, Value: []byte(id)})).Offset)
		}
		return offsets
	}
	publish("doomed", "kept")
	w.loseEverywhere("doomed")
	if got := fmt.Sprint(publish("doomed", "kept", "doomed")); got != "[2 1 2]" {
		t.Errorf("the replay got the offsets %s, want [2 1 2]", got)
	}
}

func TestTieringPassesADismissedLoss(t *testing.T) {
	w, objects, acked := newWorld(t), t.TempDir(), ledger{}
	w.configure = func(_ *machine, c *env.Config) { c.TieringStore = objects }
	w.boot(3)
	w.create(&adminv1.Stream{Name: "a", Tiering: &adminv1.Tiering{LocalBytes: 1}})
	w.publishNamed(acked, "first", "doomed", "third")
	w.loseEverywhere("doomed")
	w.publishMore(w.connect(), "a", 300, acked)
	w.awaitFinding("object storage", "tidewire partition dismiss a 0")
	w.checkLost(acked, "doomed")
	w.ok(w.dismissLosses("a"), "dismiss")
	time.Sleep(2 * time.Minute)
	for _, m := range w.machines {
		if start := m.replica(1, 0).Raft.LocalStart(); start < 100 {
			t.Errorf("node %d has the records from offset %d on", m.id, start)
		}
	}
	delete(acked, "doomed")
	w.checkStored("a", 1, acked)
	w.await("finding", time.Minute, w.healthy)
}

// eraseKey erases a key of stream a, and checks that no file has a text afterwards.
func (w *world) eraseKey(key, text string) {
	w.beginErasure(w.machines[0], &adminv1.EraseRecordsRequest{Key: []byte(key)})
	w.await("erase", 2*time.Minute, func() error { return w.erased(text) })
}

// erased returns nil if stream a has no unfinished erasure, and no file has a text.
func (w *world) erased(text string) error {
	for _, m := range w.machines {
		if p := m.replica(1, 0); p != nil && p.Erasures.Unfinished() {
			return fmt.Errorf("node %d has not ended the erasure", m.id)
		}
		for _, name := range m.disk.Files().Files() {
			if bytes.Contains(m.disk.Files().ReadFile(name), []byte(text)) {
				return fmt.Errorf("%s of node %d has the erased record", name, m.id)
			}
		}
	}
	return nil
}

func TestErasurePassesALostValue(t *testing.T) {
	for _, compacted := range []bool{false, true} { // then the node knows which key is lost
		t.Run(fmt.Sprint(compacted), func(t *testing.T) {
			w := newCluster(t, 3)
			w.create(&adminv1.Stream{Name: "a", KeepLatest: 1})
			kv := w.connect().KV("a")
			for _, put := range [][2]string{{"early", "1"}, {"bob", "old"}, {"bob", "doomed secret"}, {"ann", "secret"}, {"eve", "private"}, {"late", "1"}} {
				must(kv.Put(w.ctx, put[0], []byte(put[1])))
			}
			if compacted {
				w.eraseKey("eve", "private")
			}
			w.loseEverywhere("doomed")
			w.eraseKey("ann", "secret")
			w.eraseKey("eve", "private")
			for range 2 {
				if got, err := kv.Get(w.ctx, "bob"); !errors.Is(err, client.ErrDataLoss) {
					t.Errorf("the lost key has the value %q: %v", got.Value, err)
				}
				if must(kv.Get(w.ctx, "late")); compacted {
					must(kv.Get(w.ctx, "early"))
				}
				for _, m := range w.machines {
					m.stop()
				}
				w.heal()
				time.Sleep(time.Minute)
			}
		})
	}
}

// A new replica copies the lost range, and takes a while to find out by itself that nobody has a good copy.
func TestKnownLossPromisesNoRepair(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a"})
	w.publishNamed(ledger{}, "first", "doomed", "third")
	w.loseEverywhere("doomed")
	m, reports := w.machines[2], 0
	m.loseDisk()
	m.start()
	for range 20_000 {
		if time.Sleep(time.Millisecond); m.node() == nil {
			continue
		}
		found, _ := m.node().Replicas.Damaged()
		if reports += len(found); len(found) > 0 && found[0].State != "lost" {
			t.Fatalf("the node reports %+v", found)
		}
	}
	if reports == 0 {
		t.Error("the node reports no loss")
	}
}

func TestAdviceForTwoReplicas(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a", Replicas: 2})
	w.placeOn("a", 2, 3)[1].cutPower()
	w.awaitFinding("replace or remove its node first", "tidewire partition recover a 0")
}

func TestSkippedOffsetsPushNothingOut(t *testing.T) {
	w := newCluster(t, 5)
	w.create(&adminv1.Stream{Name: "a", Retention: &adminv1.Retention{MaxRecords: 1000}})
	w.ok(must(w.connect().Consumer(w.ctx, "slow", "a")).Close(), "close")
	w.loseMajority()
	must(w.recoverPartition("a"))
	time.Sleep(time.Minute)
	w.ok(w.admin(w.machines[0], func(ctx context.Context, c *grpc.ClientConn) error {
		r, err := adminv1.NewFindingServiceClient(c).Examine(ctx, &adminv1.ExamineRequest{})
		if found := fmt.Sprint(r.GetReport().GetFindings()); strings.Contains(found, "--max-records") {
			t.Error(found)
		}
		return err
	}), "examine")
}

func TestAdviceWhileTheCatalogWaits(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a"})
	w.publishNamed(ledger{}, "first")
	w.machines[2].stop()
	for _, name := range []string{"precious", "last"} {
		must(w.connect().CreateStream(w.ctx, client.StreamConfig{Name: name}))
	}
	w.cutAllPower()
	w.machines[0].corruptText("precious")
	w.machines[0].start()
	w.machines[2].start()
	w.machines[0], w.machines[2] = w.machines[2], w.machines[0] // ask the node whose catalog is intact
	w.awaitFinding("no leader yet", "end the wait of the catalog")
}
