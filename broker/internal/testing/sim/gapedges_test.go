//go:build sim

package sim

import (
	"context"
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"google.golang.org/grpc"

	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// A mirror recognises a gap only in one piece. Otherwise its retention counts the offsets, and deletes the records before.
func TestNoReadEndsInsideAGap(t *testing.T) {
	w := newGapWorld(t)
	w.publishThree()
	w.dismiss()
	c, kafka := w.connect(), w.connectKafka().Broker(int(w.leader("a").id))
	for size := 1; size <= 1<<20; size *= 2 {
		fetch := kmsg.NewPtrFetchRequest()
		fetch.Topics = []kmsg.FetchRequestTopic{{Topic: "a",
			Partitions: []kmsg.FetchRequestTopicPartition{{FetchOffset: 9, PartitionMaxBytes: int32(size)}}}}
		told := must(fetch.RequestWith(w.ctx, kafka)).Topics[0].Partitions[0]
		_, after := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{Offset: 9}, &told, kgo.DefaultDecompressor(), nil)
		page := must(c.Fetch(w.ctx, "a", 0, client.FromOffset(9), client.MaxBytes(size)))
		for protocol, next := range map[string]uint64{"Kafka": uint64(after), "native": page.Next} {
			if next != 10 && next < resumed {
				t.Errorf("%s: a read of %d bytes ends at offset %d", protocol, size, next)
			}
		}
	}
}

// A backup would list the erased records as lost, and advise restoring them.
func TestErasedRecordsAreNoPartOfALoss(t *testing.T) {
	w := newGapWorld(t)
	w.beginErasure(w.machines[0], &adminv1.EraseRecordsRequest{Subject: "a"})
	c := w.connect()
	if got, err := c.FetchRuns(w.ctx, "a", 0, 0); err != nil || len(got.Runs) > 0 || got.Next != 10 {
		t.Errorf("before the loss: %+v, %v", got, err)
	}
	if _, err := c.FetchRuns(w.ctx, "a", 0, 10); !errors.Is(err, client.ErrDataLoss) {
		t.Errorf("at the loss: %v", err)
	}
}

// No match before the loss has survived, but the lost records may have had some.
func TestLastMatchesMayBeLost(t *testing.T) {
	w := newGapWorld(t)
	c := w.connect()
	wantLast := func(n, wantRecords, wantLosses int) {
		t.Helper()
		records, losses := 0, 0
		for _, err := range must(c.Subscribe(w.ctx, "a.rare", client.FromLastN(n))).CatchUp(w.ctx) {
			if errors.Is(err, client.ErrDataLoss) {
				losses++
			} else if w.ok(err, "read") {
				records++
			}
		}
		if records != wantRecords || losses != wantLosses {
			t.Errorf("the last %d: %d records and %d losses, want %d and %d", n, records, losses, wantRecords, wantLosses)
		}
	}
	wantLast(1, 0, 1)
	must(c.Publish(w.ctx, client.Message{Subject: "a.rare"}))
	wantLast(1, 1, 0)
	wantLast(2, 1, 1)
	if _, err := c.Fetch(w.ctx, "a", 0, client.FromLastN(2), client.Matching("a.rare")); !errors.Is(err, client.ErrDataLoss) {
		t.Errorf("a fetch of the last 2: %v", err)
	}
	w.dismiss()
	wantLast(2, 1, 0)
}

// Retention deletes whole segments, and one can end inside a gap.
func TestCopyBeginsInsideAGap(t *testing.T) {
	w := newCluster(t, 1)
	rests := []uint64{resumed / 10, 1 << 31, 1}
	w.create(&adminv1.Stream{Name: "copy", Restoring: true, Partitions: uint32(len(rests))})
	for i, rest := range rests {
		w.ok(w.admin(w.machines[0], func(ctx context.Context, conn *grpc.ClientConn) error {
			request := &adminv1.RestoreRecordsRequest{Id: 1, Partition: uint32(i), StartOffset: resumed - rest, EndOffset: resumed}
			return errorOf(adminv1.NewStreamServiceClient(conn).RestoreRecords(ctx, request))
		}), "restore")
		p := w.machines[0].replica(1, i)
		w.until("the restored offsets", func() bool { return p.Start() == resumed-rest && p.High() == resumed })
		if p.Span(p.Start(), p.High()) != 0 {
			t.Errorf("the copy counts %d records in [%d, %d)", p.Span(p.Start(), p.High()), p.Start(), p.High())
		}
	}
}
