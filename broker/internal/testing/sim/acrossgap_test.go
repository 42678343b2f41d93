//go:build sim

package sim

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"google.golang.org/grpc"

	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/storage"
)

// gapWorld has a stream "a" in which a recovery has skipped the offsets from 10 to resumed.
type gapWorld struct {
	*world
	stored    []uint64 // the offsets of its records
	dismissed bool
}

func newGapWorld(t *testing.T) *gapWorld {
	w := &gapWorld{world: newCluster(t, 5), stored: []uint64{0, 1, 2, 3, 4, 5, 6, 7, 8, 9}}
	w.create(&adminv1.Stream{Name: "a"})
	w.loseMajority()
	must(w.recoverPartition("a"))
	w.heal()
	w.await("recovery", time.Minute, w.restored)
	time.Sleep(time.Minute) // the partition gets its preferred leader
	return w
}

func (w *gapWorld) publishThree() {
	w.publishMore(w.connect(), "a", 3, ledger{})
	w.stored = append(w.stored, resumed, resumed+1, resumed+2)
	time.Sleep(time.Second)
}

func (w *gapWorld) dismiss() {
	w.dismissed = w.ok(w.dismissLosses("a"), "dismiss")
	time.Sleep(time.Second)
}

func (w *gapWorld) jetStream() jetstream.Stream {
	return must(w.connectNATS(w.machines[0].ip.String()+natsPort).Stream(w.ctx, "a"))
}

// web returns what the leader sends within a second.
func (w *gapWorld) web(method, path, body string) string {
	dial := func(ctx context.Context, _, address string) (net.Conn, error) {
		return w.newHost().DialContext(ctx, address)
	}
	r := must(http.NewRequest(method, "http://"+w.leader("a").address()+path, strings.NewReader(body)))
	r.Header.Set("Content-Type", "application/json")
	answer := must((&http.Client{Timeout: time.Second, Transport: &http.Transport{DialContext: dial}}).Do(r))
	defer answer.Body.Close()
	text, _ := io.ReadAll(answer.Body) // events end with the timeout
	return string(text)
}

func offsetsInJSON(text string) (all []uint64) {
	for _, m := range regexp.MustCompile(`"offset":\s*"?(\d+)`).FindAllStringSubmatch(text, -1) {
		all = append(all, must(strconv.ParseUint(m[1], 10, 64)))
	}
	return all
}

// checkOneRequest checks that the smallest request at the gap gets past it, or reports the open loss.
func (w *gapWorld) checkOneRequest() {
	check := func(name string, next uint64, told bool) {
		if told == w.dismissed || w.dismissed && next < resumed {
			w.t.Errorf("%s, dismissed %v: continues at %d, is told of a loss: %v", name, w.dismissed, next, told)
		}
	}
	page, err := w.connect().Fetch(w.ctx, "a", 0, client.FromOffset(10), client.MaxBytes(1))
	if err != nil {
		page = new(client.Fetched)
	}
	check("native", page.Next, errors.Is(err, client.ErrDataLoss))

	got, err := w.logServiceAt(w.machines[0]).Consume(w.ctx,
		&logv1.ConsumeRequest{Stream: "a", MaxBytes: 1, Start: &logv1.Start{From: &logv1.Start_Offset{Offset: 10}}})
	check("gRPC", got.GetNextOffset(), err != nil)

	fetch := kmsg.NewPtrFetchRequest()
	fetch.Topics = []kmsg.FetchRequestTopic{{Topic: "a", Partitions: []kmsg.FetchRequestTopicPartition{{FetchOffset: 10, PartitionMaxBytes: 1}}}}
	told := must(fetch.RequestWith(w.ctx, w.connectKafka().Broker(int(w.leader("a").id)))).Topics[0].Partitions[0]
	_, next := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{Offset: 10}, &told, kgo.DefaultDecompressor(), nil)
	check("Kafka", uint64(next), told.ErrorCode == kerr.KafkaStorageError.Code)
	var batch kmsg.RecordBatch
	_ = batch.ReadFrom(told.RecordBatches)
	check("an older sarama", uint64(batch.FirstOffset+1), told.ErrorCode != 0)
}

func (w *gapWorld) checkWeb() {
	for _, r := range []struct {
		method, path, body string
		want               []uint64
		continues          bool // after it has reported the loss
	}{
		{"GET", "/v1/records/a/0?from=10", "", w.stored[10:], false},
		{"GET", "/v1/events/a?from=first", "", w.stored, true},
		{"POST", "/console/api/Search", `{"stream":"a","limit":50}`, w.stored, true},
		{"POST", "/console/api/Search", `{"stream":"a","limit":50,"backward":true}`, w.stored, true},
	} {
		text := w.web(r.method, r.path, r.body)
		got, told := slices.Sorted(slices.Values(offsetsInJSON(text))), strings.Contains(text, "were lost")
		if told == w.dismissed || (w.dismissed || r.continues) && !slices.Equal(got, r.want) {
			w.t.Errorf("%s %s, dismissed %v: offsets %v in %.300s", r.path, r.body, w.dismissed, got, text)
		}
	}
	want := fmt.Sprint(`tidewire_stream_records{stream="a"} `, len(w.stored))
	if got := regexp.MustCompile(`tidewire_stream_records\{stream="a".*`).FindString(w.web("GET", "/metrics", "")); got != want {
		w.t.Errorf("%s, want %s", got, want)
	}
}

// drainNATS acks the messages of a consumer.
func (w *gapWorld) drainNATS(c jetstream.Consumer) (got []uint64, told bool) {
	for m := range must(c.Fetch(50, jetstream.FetchMaxWait(time.Second))).Messages() {
		got, told = append(got, must(m.Metadata()).Sequence.Stream-1), told || m.Headers().Get("Tidewire-Missed") != ""
		w.ok(m.DoubleAck(w.ctx), "ack")
	}
	return got, told
}

func (w *gapWorld) checkNATS() {
	s, count := w.jetStream(), len(w.stored)
	info, err := s.Info(w.ctx, jetstream.WithDeletedDetails(true))
	if err != nil || int(info.State.Msgs) != count || info.State.NumDeleted+len(info.State.Deleted) > 0 {
		w.t.Errorf("NATS describes the stream as %+v: %v", info, err)
	}
	for policy, want := range map[jetstream.DeliverPolicy][]uint64{jetstream.DeliverAllPolicy: w.stored, jetstream.DeliverLastPolicy: w.stored[count-1:]} {
		c := must(s.CreateConsumer(w.ctx, jetstream.ConsumerConfig{DeliverPolicy: policy}))
		pending := int(c.CachedInfo().NumPending)
		if got, _ := w.drainNATS(c); pending != len(want) || !slices.Equal(got, want) {
			w.t.Errorf("NATS, %v: %d are pending, and %v come", policy, pending, got)
		}
	}
}

func TestReadersCrossAGap(t *testing.T) {
	for name, steps := range map[string][]func(*gapWorld){
		"dismissed first": {func(*gapWorld) {}, (*gapWorld).dismiss, (*gapWorld).publishThree},
		"published first": {(*gapWorld).publishThree, (*gapWorld).dismiss},
	} {
		t.Run(name, func(t *testing.T) {
			w := newGapWorld(t)
			for _, step := range steps {
				step(w)
				w.checkOneRequest()
				w.checkWeb()
				w.checkNATS()
			}
		})
	}
}

// The consumer then has unfinished offsets on both sides of the gap. The node must not list those in between.
func TestRejectAcrossAGap(t *testing.T) {
	w := newGapWorld(t)
	w.publishThree()
	c := must(w.jetStream().CreateConsumer(w.ctx, jetstream.ConsumerConfig{Durable: "d"}))
	w.ok(w.admin(w.machines[0], func(ctx context.Context, conn *grpc.ClientConn) error {
		return errorOf(adminv1.NewQueueServiceClient(conn).RejectRecord(ctx, &adminv1.RejectRecordRequest{Consumer: "a.d", Offset: resumed + 1}))
	}), "reject")
	time.Sleep(time.Second)
	if got, told := w.drainNATS(c); !told || !slices.Equal(got, slices.Delete(w.stored, 11, 12)) {
		t.Errorf("%v come; told of the loss: %v", got, told)
	}
}

// deleteBelow also restarts the leader. The next one has only the offsets to count by.
func (w *gapWorld) deleteBelow(offset storage.Offset) {
	leader := w.leader("a")
	w.ok(leader.replica(1, 0).Raft.DeleteBelow(offset), "delete")
	leader.cutPower()
	leader.start()
	time.Sleep(time.Minute)
}

func TestPurgeAcrossAGap(t *testing.T) {
	w := newGapWorld(t)
	w.publishThree()
	c := must(w.jetStream().CreateConsumer(w.ctx, jetstream.ConsumerConfig{Durable: "d"}))
	w.ok(must(w.connect().Consumer(w.ctx, "group", "a")).Close(), "close")
	w.deleteBelow(resumed + 1)
	if got, told := w.drainNATS(c); !told || !slices.Equal(got, w.stored[11:]) {
		t.Errorf("%v come; told of the loss: %v", got, told)
	}
	found, _ := w.leader("a").node().Consumers.Routine(w.ctx)
	if len(found) != 2 || found[0].Lost != 11 || found[1].Lost != 11 {
		t.Errorf("want two consumers that have lost 11 records: %+v", found)
	}
}

// Consumers that have processed all records wait at the gap. If retention passes it, they have missed only an open loss.
func TestRetentionAcrossAGap(t *testing.T) {
	for _, dismissed := range []bool{false, true} {
		t.Run(fmt.Sprint("dismissed=", dismissed), func(t *testing.T) {
			w := newGapWorld(t)
			c := must(w.jetStream().CreateConsumer(w.ctx, jetstream.ConsumerConfig{Durable: "d",
				DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: 11}))
			w.ok(must(w.connect().Consumer(w.ctx, "group", "a")).Close(), "close")
			if w.seekGroup(w.machines[0], "group", 10); dismissed {
				w.dismiss()
			}
			w.publishThree()
			w.deleteBelow(resumed)
			if got, told := w.drainNATS(c); told == dismissed || len(got) != 3 {
				t.Errorf("NATS: %v come; told of the loss: %v", got, told)
			}
			for _, err := range must(w.connect().Consumer(w.ctx, "group", "a")).All(w.ctx) {
				if (err == nil) != dismissed {
					t.Errorf("the group begins with the error %v", err)
				}
				break
			}
		})
	}
}
