//go:build sim

package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kgo"
	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/backup/saved"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/consumers"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// atAnyNode repeats a call at random nodes until it succeeds.
func (w *world) atAnyNode(call func(context.Context, *grpc.ClientConn) error) {
	w.await("admin call", 5*time.Minute, func() error { return w.admin(w.machines[rand.N(len(w.machines))], call) })
}

func (w *world) savePartition(stream uint64) (got *adminv1.SavePartitionResponse) {
	w.atAnyNode(func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		got, err = adminv1.NewBackupServiceClient(conn).SavePartition(ctx, &adminv1.SavePartitionRequest{Id: stream})
		return err
	})
	return got
}

// Leaders lose power while consumers are saved and restored, and the applications start before the restore ends.
func TestConsumersSurviveBackupAndRestore(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a"})
	c := w.connect()
	for range 4 {
		must(c.Publish(w.ctx, client.Message{Subject: "a"}))
	}
	joinKafka := func() *kgo.Client {
		return w.connectKafka(kgo.ConsumerGroup("g"), kgo.ConsumeTopics("a"), kgo.DisableAutoCommit())
	}
	k := joinKafka()
	w.ok(k.CommitRecords(w.ctx, k.PollRecords(w.ctx, 1).Records()...), "commit")
	k.Close()
	q := must(c.Queue(w.ctx, "q", "a", client.ExpireAfter(2*time.Minute)))
	for range 4 {
		if d := must(q.Fetch(w.ctx, 1, time.Minute))[0]; d.Offset != 2 {
			d.Ack()
		}
	}
	w.ok(q.Close(), "ack")
	runs := must(c.FetchRuns(w.ctx, "a", 0, 0))
	w.leader("a").cutPower()
	backup := w.savePartition(runs.Stream)
	w.heal()
	w.await("recovery", time.Minute, w.settled)

	w.ok(c.DeleteStream(w.ctx, "a", true), "delete")
	w.create(&adminv1.Stream{Name: "a", Restoring: true})
	time.Sleep(time.Second)
	records := &adminv1.RestoreRecordsRequest{Id: w.machines[0].node().Catalog.State().Stream("a").ID}
	for _, run := range runs.Runs[:3] { // the queue has acked the fourth
		records.Runs = run.AppendTo(records.Runs)
	}
	w.atAnyNode(func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := adminv1.NewStreamServiceClient(conn).RestoreRecords(ctx, records)
		return err
	})
	c, k = w.connect(), joinKafka()
	got := make(chan string, 3)
	go func() {
		for w.ctx.Err() == nil { // the client reports the retriable error from time to time
			if polled := k.PollRecords(w.ctx, 1).Records(); len(polled) > 0 {
				got <- fmt.Sprint("kafka ", polled[0].Offset)
				return
			}
		}
	}()
	go func() {
		q := must(c.Queue(w.ctx, "q", "a"))
		for range 2 {
			got <- fmt.Sprint("queue ", must(q.Fetch(w.ctx, 1, time.Minute))[0].Offset)
		}
	}()
	_, err := w.connectNATS(w.addresses(natsPort, nil)).CreateConsumer(w.ctx, "a", jetstream.ConsumerConfig{Durable: "n"})
	if !strings.Contains(fmt.Sprint(err), "being restored") {
		t.Errorf("a NATS consumer during the restore: %v", err)
	}
	for _, data := range backup.Consumers {
		time.Sleep(10 * time.Second)
		time.AfterFunc(rand.N(20*time.Millisecond), w.leader("a").cutPower)
		w.atAnyNode(func(ctx context.Context, conn *grpc.ClientConn) error {
			_, err := adminv1.NewBackupServiceClient(conn).RestoreConsumer(ctx,
				&adminv1.RestoreConsumerRequest{Id: records.Id, Change: &adminv1.RestoreConsumerRequest_Consumer{Consumer: data}})
			return err
		})
		time.Sleep(time.Second)
		w.heal()
	}
	time.Sleep(3 * time.Minute) // the queue must not expire
	must(w.machines[0].node().Catalog.UpdateStream(w.ctx, "a", catalog.StreamUpdate{Restored: true}))
	must(c.Publish(w.ctx, client.Message{Subject: "a"}))
	w.await("delivery", 2*time.Minute, func() error {
		if len(got) < cap(got) {
			return fmt.Errorf("only %d records", len(got))
		}
		return nil
	})
	if all := fmt.Sprint(slices.Sorted(slices.Values([]string{<-got, <-got, <-got}))); all != "[kafka 1 queue 2 queue 3]" {
		t.Errorf("the applications got %s", all)
	}
}

func TestRestoreRefusesBadConsumers(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "open"})
	w.create(&adminv1.Stream{Name: "a", Restoring: true})
	const open, restoring = 1, 2
	const end = 1 << 38 // a longer jump would be the gap of a recovery, which has no unacked offsets
	w.atAnyNode(func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := adminv1.NewStreamServiceClient(conn).RestoreRecords(ctx, &adminv1.RestoreRecordsRequest{Id: restoring, EndOffset: end})
		return err
	})
	config := wire.ConsumerConfig{Kind: wire.KindQueue, Filters: []string{">"}}
	far := saved.Progress{Done: []consumers.Range{{Start: end / 2, End: end}}}
	for want, bad := range map[string]struct {
		stream   uint64
		consumer saved.Consumer
	}{
		"is not being restored": {open, saved.Consumer{Name: "q", Config: config}},
		"does not exist":        {9, saved.Consumer{Name: "q", Config: config}},
		"invalid settings":      {restoring, saved.Consumer{Name: "q"}},
		"consumer name":         {restoring, saved.Consumer{Name: "a b", Config: config}},
		"cannot be read":        {restoring, saved.Consumer{Name: "q", Config: config, Note: "q {}"}},
		"unacked offsets":       {restoring, saved.Consumer{Name: "q", Config: config, Progress: far}},
	} {
		for _, m := range w.machines {
			_, err := m.node().Engine.As(auth.Identity{}).RestoreConsumer(w.ctx, bad.stream, 0, bad.consumer.Encode())
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("node %d: got %v, want %q", m.id, err, want)
			}
		}
	}
}

// A partitioned replica may serve erased records to a backup. So the number by which backups learn of an erasure
// changes again when the erasure ends, and then it stays.
func TestBackupsLearnOfErasure(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a"})
	must(w.connect().Publish(w.ctx, client.Message{Subject: "a"}))
	before := w.savePartition(1).Removals
	w.leader("a").isolate()
	time.Sleep(10 * time.Second)
	w.atAnyNode(func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := adminv1.NewStreamServiceClient(conn).EraseRecords(ctx, &adminv1.EraseRecordsRequest{Name: "a", Subject: "a"})
		return err
	})
	during := w.savePartition(1).Removals
	w.heal()
	time.Sleep(time.Minute)
	after := w.savePartition(1).Removals
	for _, m := range w.machines {
		m.cutPower()
	}
	w.heal()
	if later := w.savePartition(1).Removals; during == before || after == during || after == before || later != after {
		t.Errorf("before %d, during %d, after %d, after a restart %d", before, during, after, later)
	}
}

func TestRestoredLosses(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "b", Restoring: true})
	time.Sleep(5 * time.Second)
	var b wire.Builder
	b.Reset(nil, wire.MaxBatch)
	w.ok(b.Append("b", nil, nil, nil, 1), "append")
	run := wire.Run{Base: 5, Time: uint64(time.Now().UnixMilli()), Batches: b.Finish(0, false)}
	lose := func(m *machine, start, end uint64) error {
		return errorOf(m.node().Engine.As(auth.Identity{}).Restore(w.ctx,
			api.Restore{Stream: 1, Runs: run.AppendTo(nil), End: 1000, LostStart: start, LostEnd: end}))
	}
	for i := range uint64(256) {
		w.ok(lose(w.machines[i%3], 2*i, 2*i+1), "restore a loss")
	}
	for _, m := range w.machines {
		for want, err := range map[string]error{"has records": lose(m, 3, 8), "at most 256": lose(m, 900, 901)} {
			if err == nil || !strings.Contains(err.Error(), want) || m.node().Engine.WireError(err).Code != wire.CodeUnsupported {
				t.Errorf("node %d: got %v, want %q", m.id, err, want)
			}
		}
	}
	w.cutAllPower()
	w.heal()
	w.awaitFinding("tidewire partition dismiss b 0")
	must(w.connect().FetchRuns(w.ctx, "b", 0, 5))
	if _, err := w.connect().FetchRuns(w.ctx, "b", 0, 4); !errors.Is(err, client.ErrDataLoss) {
		t.Errorf("a reader of a lost offset gets %v", err)
	}
}
