//go:build sim

package sim

import (
	"context"
	"fmt"
	"maps"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// follow subscribes to a stream, and returns the records that have come so far. Each must come once, in order.
func (r *trial) follow(stream string) ledger {
	s := must(r.connect().Subscribe(r.ctx, stream, client.FromFirst()))
	seen, next := ledger{}, map[uint32]uint64{}
	receive := func(rec client.Record) error {
		if rec.Offset != next[rec.Partition] {
			r.fail("order", "%s/%d: offset %d, want %d", stream, rec.Partition, rec.Offset, next[rec.Partition])
		}
		next[rec.Partition] = rec.Offset + 1
		seen.add(rec)
		return nil
	}
	go func() { r.ok(s.Each(r.ctx, receive), "subscription") }()
	return seen
}

func (r *trial) logWork() {
	partitions := r.takePartitions(2)
	r.create(&adminv1.Stream{Name: "log", Partitions: partitions})
	acked, seen := r.produce("log", partitions), r.follow("log")
	r.finally(func() {
		r.checkStored("log", partitions, acked)
		r.awaitDelivered("log", acked, seen)
	})
}

// growWork adds partitions while a producer and a subscription run.
func (r *trial) growWork() {
	r.create(&adminv1.Stream{Name: "grow", Partitions: 1})
	acked, seen, partitions := r.produce("grow", 1), r.follow("grow"), uint32(1)
	grow := func(ctx context.Context, c *grpc.ClientConn) error {
		request := &adminv1.UpdateStreamRequest{Stream: &adminv1.Stream{Name: "grow", Partitions: partitions}}
		_, err := adminv1.NewStreamServiceClient(c).UpdateStream(ctx, request)
		return err
	}
	r.goWriter("the new partitions", func() {
		for partitions < 4 && r.pause(15*time.Second) {
			for partitions++; r.admin(pick(r.machines...), grow) != nil; {
				time.Sleep(time.Second)
			}
			r.say("  grow has %d partitions", partitions)
		}
	})
	r.finally(func() {
		r.checkStored("grow", partitions, acked)
		r.awaitDelivered("grow", acked, seen)
	})
}

// ttlWork mixes records that must expire with records that must stay.
func (r *trial) ttlWork() {
	r.create(&adminv1.Stream{Name: "ttl", Partitions: 1})
	c, staying := r.connect(), ledger{}
	r.goWriter("the producer of ttl", func() {
		for i := 0; r.pause(200 * time.Millisecond); i++ {
			id, ttl := fmt.Sprint(i), pick(0, time.Second, time.Hour)
			ack, err := c.Publish(r.ctx, client.Message{Subject: "ttl", Value: r.value(id), TTL: ttl})
			if r.ok(err, "publish to ttl") && ttl != time.Second {
				staying[id] = place{0, ack.Offset}
				r.counts["acks"]++
			}
		}
	})
	r.finally(func() {
		r.await("expiry", patience, func() error { // a leader's clock may have been ahead
			if more := len(r.read(c, "ttl", 1)) - len(staying); more > 0 {
				return fmt.Errorf("%d expired records are readable", more)
			}
			return nil
		})
		r.checkStored("ttl", 1, staying)
	})
}

// retentionWork lets retention pass the replicas that are down. The newest records must stay.
func (r *trial) retentionWork() {
	const keep = 30
	r.create(&adminv1.Stream{Name: "ring", Partitions: 1, Retention: &adminv1.Retention{MaxRecords: keep}})
	acked := r.produce("ring", 1)
	r.finally(func() {
		end := uint64(len(acked))
		maps.DeleteFunc(acked, func(_ string, at place) bool { return at.offset+keep < end })
		r.checkStored("ring", 1, acked)
	})
}

// tierWork moves records to object storage. All must stay readable.
func (r *trial) tierWork() {
	r.create(&adminv1.Stream{Name: "tier", Partitions: 1, Tiering: &adminv1.Tiering{After: durationpb.New(2 * time.Second)}})
	acked := r.produce("tier", 1)
	r.finally(func() { r.checkStored("tier", 1, acked) })
}

// streamsWork creates streams, uses them at once from another client, and deletes them.
func (r *trial) streamsWork() {
	c, other := r.connect(), r.connect()
	r.goWriter("the new streams", func() {
		for i := 0; r.pause(3 * time.Second); i++ {
			name := fmt.Sprint("short", i)
			_, err := c.CreateStream(r.ctx, client.StreamConfig{Name: name, Replicas: r.replicas})
			if r.say("  create %s: %v", name, err); err != nil {
				continue
			}
			r.counts["streams"]++
			_, err = other.Publish(r.ctx, client.Message{Subject: name, Value: r.ordinaryValue(name)})
			if r.pause(time.Second); r.ok(err, "publish to "+name) && !r.read(c, name, 1).has(name) && !r.t.Failed() {
				r.fail("lost", "the record of %s", name)
			}
			r.say("  delete %s: %v", name, c.DeleteStream(r.ctx, name, true))
		}
	})
}
