//go:build sim

package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/backup/saved"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/interop/importnames"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// freezing is the state of readOnlyWork.
type freezing struct {
	*trial
	id         uint64
	partitions uint32

	freeze    int // counts the freezes; 0 unless the stream is frozen and has settled
	acked     ledger
	refused   []string
	confirmed map[string][]place // the acks and commits, by consumer
}

// readOnlyWork makes a stream read-only and writable again. While it is frozen and has settled, nothing in it changes,
// and no publish, ack or commit succeeds. A publish that was refused as read-only is never stored.
func (r *trial) readOnlyWork() {
	if r.careful { // why has to report its slow consumers and its refusals
		r.create(&adminv1.Stream{Name: "moving"})
		r.produce("moving", 1)
		return
	}
	f := &freezing{trial: r, partitions: r.takePartitions(pick[uint32](1, 1, 2)), acked: ledger{}, confirmed: map[string][]place{}}
	r.create(&adminv1.Stream{Name: "moving", Partitions: f.partitions})
	f.id = r.leadersCatalog().Stream("moving").ID
	f.publishWithGo()
	f.publishWithKafka()
	go f.work(r.connect())
	go f.commit(r.connect())
	go f.commitWithKafka(r.connectKafka())
	if f.partitions == 1 {
		f.useNATS()
	}
	r.goWriter("the operator of moving", func() {
		for freeze := 1; r.pause(3 * time.Second); freeze++ {
			if r.leadersCatalog() != nil {
				f.freezeOnce(freeze)
			}
		}
	})
	r.finally(func() {
		last := must(r.connect().Publish(r.ctx, client.Message{Subject: "moving", Value: valueOf("last")}))
		f.acked["last"] = place{last.Partition, last.Offset}
		stored := r.checkStored("moving", f.partitions, f.acked)
		for _, id := range f.refused {
			if stored.has(id) {
				r.fail("refused", "%s was refused as read-only, and is stored at %v", id, stored[id])
			}
		}
	})
}

func (f *freezing) freezeOnce(freeze int) {
	if rand.N(2) == 0 {
		f.setReadOnly("moving", &adminv1.ReadOnly{MovesTo: "elsewhere", Draining: true})
		f.settle(f.id)
		time.Sleep(rand.N(time.Second))
	}
	f.setReadOnly("moving", &adminv1.ReadOnly{MovesTo: "elsewhere"})
	ends := f.settle(f.id)
	f.say("  moving is frozen at %v", ends)
	f.freeze = freeze
	f.counts["freezes"]++
	first := f.saveAll(f.id, f.partitions)
	time.Sleep(rand.N(pick(time.Second, 8*time.Second)))
	last := f.saveAll(f.id, f.partitions)
	for i := range first {
		for name, c := range last[i] {
			if was := first[i][name]; was == nil && c.Floor+uint64(len(c.Done)) > 0 || was != nil && !reflect.DeepEqual(c.Progress, was.Progress) {
				f.fail("frozen", "%s changes in partition %d from %+v to %+v", name, i, was, c)
			}
		}
	}
	if now := f.settle(f.id); !slices.Equal(now, ends) {
		f.fail("frozen", "the ends move from %v to %v", ends, now)
	}
	for name, places := range f.confirmed {
		for _, at := range places {
			if c := first[at.partition][name]; c == nil || !hasFinished(c, at.offset) {
				f.fail("frozen", "%s lacks its confirmed ack of %v: %+v", name, at, c)
			}
		}
	}
	f.freeze = 0
	f.say("  moving thaws")
	f.setReadOnly("moving", nil)
}

func hasFinished(c *saved.Consumer, offset uint64) bool {
	return offset < c.Floor || slices.ContainsFunc(c.Done, func(r consumers.Range) bool { return r.Start <= offset && offset < r.End })
}

// begin is called before a write, and its result after the write has succeeded.
func (f *freezing) begin(what string) (succeeded func()) {
	freeze := f.freeze
	return func() {
		if f.counts["writes"]++; freeze != 0 && freeze == f.freeze {
			f.fail("frozen", "%s succeeds", what)
		}
	}
}

// beginPublish is begin for a record.
func (f *freezing) beginPublish(id string) (answered func(at place, err error, refused bool)) {
	succeeded := f.begin("the publish of " + id)
	return func(at place, err error, refused bool) {
		if err == nil {
			succeeded()
			f.acked[id] = at
		} else if refused {
			f.refused = append(f.refused, id)
			f.counts["refused"]++
		}
	}
}

// confirm makes an ack or a commit. Sometimes it waits first, so the stream may freeze meanwhile.
func (f *freezing) confirm(consumer string, at place, call func(context.Context) error) error {
	if f.load.Err() == nil && rand.N(10) == 0 {
		time.Sleep(rand.N(time.Second))
	}
	ctx, cancel := context.WithTimeout(f.ctx, 10*time.Second)
	defer cancel()
	succeeded := f.begin(fmt.Sprintf("the ack of %v by %s", at, consumer))
	err := call(ctx)
	if err == nil {
		succeeded()
		f.confirmed[consumer] = append(f.confirmed[consumer], at)
	}
	return err
}

func isReadOnly(err error) bool {
	e, ok := errors.AsType[*client.Error](err)
	return ok && e.Detail == wire.DetailReadOnly
}

// bursts calls publish with new ids, until the load ends.
func (f *freezing) bursts(prefix string, publish func(id string)) {
	for number := 0; f.pause(400 * time.Millisecond); {
		for range 1 + rand.N(5) {
			number++
			publish(fmt.Sprint(prefix, number))
			time.Sleep(rand.N(2 * time.Millisecond))
		}
	}
}

func (f *freezing) publishWithGo() {
	c := f.connect()
	f.goWriter("the producer of moving", func() {
		f.bursts("go", func(id string) {
			answered := f.beginPublish(id)
			done := func(a client.Ack, err error) {
				if !isReadOnly(err) && !errors.Is(err, client.ErrUnknownOutcome) {
					f.ok(err, "publish to moving")
				}
				answered(place{a.Partition, a.Offset}, err, !errors.Is(err, client.ErrUnknownOutcome))
			}
			if err := c.PublishAsync(f.ctx, client.Message{Subject: "moving", Key: []byte(id), Value: valueOf(id)}, done); err != nil {
				done(client.Ack{}, err)
			}
		})
		_ = c.Flush(f.ctx) // the callbacks have the errors
	})
}

func (f *freezing) publishWithKafka() {
	c := f.connectKafka()
	f.goWriter("the Kafka producer of moving", func() {
		f.bursts("kafka", func(id string) {
			answered := f.beginPublish(id)
			c.Produce(f.ctx, &kgo.Record{Topic: "moving", Key: []byte(id), Value: valueOf(id)}, func(r *kgo.Record, err error) {
				refused := errors.Is(err, kerr.PolicyViolation)
				if _, ofNode := errors.AsType[*kerr.Error](err); ofNode && !refused { // franz-go also gives up after some resets
					f.ok(err, "Kafka produce to moving")
				}
				answered(place{uint32(r.Partition), uint64(r.Offset)}, err, refused)
			})
		})
		f.ok(c.Flush(f.ctx), "Kafka flush")
	})
}

// work runs a queue, and joins again after an error.
func (f *freezing) work(c *client.Client) {
	for ; f.ctx.Err() == nil; time.Sleep(300 * time.Millisecond) {
		q, err := c.Queue(f.ctx, "movers", "moving", client.AckWait(time.Hour))
		if err != nil {
			continue
		}
		for d, err := range q.All(f.ctx) {
			if err != nil || f.confirm("movers", place{d.Partition, d.Offset}, func(ctx context.Context) error { d.Ack(); return q.Flush(ctx) }) != nil {
				break
			}
		}
		q.Close()
	}
}

// commit does the same for a consumer group.
func (f *freezing) commit(c *client.Client) {
	for ; f.ctx.Err() == nil; time.Sleep(300 * time.Millisecond) {
		group, err := c.Consumer(f.ctx, "followers", "moving", client.ManualCommit())
		if err != nil {
			continue
		}
		_ = group.Each(f.ctx, func(r client.Record) error {
			return f.confirm("followers", place{r.Partition, r.Offset}, func(ctx context.Context) error { return group.CommitRecords(ctx, []client.Record{r}) })
		})
		group.Close()
	}
}

// commitWithKafka commits for a group without members, at any node.
func (f *freezing) commitWithKafka(c *kgo.Client) {
	for committed := uint64(0); f.ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
		end := uint64(0)
		for _, at := range f.acked {
			if at.partition == 0 {
				end = max(end, at.offset+1)
			}
		}
		member := f.kafkaMemberAt(pick(f.machines...), c, "kafka-movers", "moving")
		if end > committed && f.confirm(member.group, place{0, end - 1}, func(context.Context) error { return member.commit(int64(end)) }) == nil {
			committed = end
		}
	}
}

func (f *freezing) useNATS() {
	js := f.connectNATS(f.addresses(natsPort, nil))
	consumer := must(js.CreateConsumer(f.ctx, "moving", jetstream.ConsumerConfig{Durable: "d", AckWait: 2 * time.Second}))
	f.goWriter("the NATS producer of moving", func() {
		for i := 0; f.pause(300 * time.Millisecond); i++ {
			id := fmt.Sprint("nats", i)
			answered, at := f.beginPublish(id), place{}
			a, err := js.Publish(f.ctx, "moving", valueOf(id))
			if err == nil {
				at.offset = a.Sequence - 1
			}
			answered(at, err, strings.Contains(fmt.Sprint(err), "read-only"))
		}
	})
	go func() {
		for ; f.ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
			if batch, err := consumer.Fetch(4, jetstream.FetchMaxWait(time.Second)); err == nil {
				for m := range batch.Messages() {
					_ = f.confirm(importnames.ConsumerName("moving", "d"), place{0, must(m.Metadata()).Sequence.Stream - 1}, m.DoubleAck)
				}
			}
		}
	}()
}

// insist repeats a call at random nodes until it succeeds. Any goroutine may call it.
func (w *world) insist(call func(context.Context, *grpc.ClientConn) error) {
	if err := within(10*time.Minute, func() error { return w.admin(pick(w.machines...), call) }); err != nil {
		w.fail("admin call", "%v", err)
	}
}

// change updates a stream. It has an etag, so an attempt without an answer cannot undo a later change.
func (w *world) change(to *adminv1.Stream, path string) {
	w.insist(func(ctx context.Context, conn *grpc.ClientConn) error {
		streams := adminv1.NewStreamServiceClient(conn)
		now, err := streams.GetStream(ctx, &adminv1.GetStreamRequest{Name: to.Name})
		if err == nil {
			to.Etag = now.Stream.Etag
			_, err = streams.UpdateStream(ctx, &adminv1.UpdateStreamRequest{Stream: to, UpdateMask: &fieldmaskpb.FieldMask{Paths: []string{path}}})
		}
		return err
	})
}

func (w *world) setReadOnly(stream string, to *adminv1.ReadOnly) {
	w.change(&adminv1.Stream{Name: stream, ReadOnly: to}, "read_only")
}

func (w *world) settle(stream uint64) (ends []uint64) {
	w.insist(func(ctx context.Context, conn *grpc.ClientConn) error {
		got, err := adminv1.NewMirrorServiceClient(conn).SettleStream(ctx, &adminv1.SettleStreamRequest{Id: stream})
		ends = got.GetEndOffsets()
		return err
	})
	return ends
}

// saveAll returns the consumers of each partition by their names.
func (w *world) saveAll(stream uint64, partitions uint32) (all []map[string]*saved.Consumer) {
	for i := range partitions {
		all = append(all, map[string]*saved.Consumer{})
		w.insist(func(ctx context.Context, conn *grpc.ClientConn) error {
			got, err := adminv1.NewMirrorServiceClient(conn).SaveConsumers(ctx,
				&adminv1.SaveConsumersRequest{Partitions: []*adminv1.SavePartitionRequest{{Id: stream, Partition: i}}})
			if err != nil || got.Partitions[0].Problem != "" {
				return fmt.Errorf("%v, %v", got, err)
			}
			for _, data := range got.Partitions[0].Page.Consumers {
				c := must(saved.Decode(data))
				all[i][c.Name] = c
			}
			return nil
		})
	}
	return all
}
