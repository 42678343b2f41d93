//go:build sim

package sim

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
)

func withRackReads(c *env.Config) { c.KafkaRackReads = true }

// rackReader is franz-go with a rack. It reads stream a.
type rackReader struct {
	w      *world
	writer *client.Client

	mu      sync.Mutex
	next    int64
	from    int // the node that sent the last batch
	fetches int
}

func (w *world) readInRack(rack string, options ...kgo.Opt) *rackReader {
	r := &rackReader{w: w, writer: w.connect()}
	c := w.connectKafka(append(options, kgo.Rack(rack), kgo.ConsumeTopics("a"), kgo.WithHooks(r))...)
	go func() {
		for w.ctx.Err() == nil {
			c.PollFetches(w.ctx).EachRecord(func(record *kgo.Record) {
				r.mu.Lock()
				defer r.mu.Unlock()
				if record.Offset != r.next {
					w.fail("order", "offset %d, want %d", record.Offset, r.next)
				}
				r.next++
			})
		}
	}()
	return r
}

func (r *rackReader) OnFetchBatchRead(b kgo.BrokerMetadata, _ string, _ int32, _ kgo.FetchBatchMetrics) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.from = int(b.NodeID)
}

func (r *rackReader) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if key == 1 {
		r.fetches++
	}
}

// getsFrom publishes records until the reader has got the last one from a machine.
func (r *rackReader) getsFrom(m *machine, limit time.Duration, size int) {
	r.w.t.Helper()
	var last int64 = -1
	var published time.Time
	r.w.await("reading", limit, func() error {
		r.mu.Lock()
		next, from := r.next, r.from
		r.mu.Unlock()
		if last >= 0 && next > last && from == m.id {
			return nil
		}
		if time.Since(published) > time.Second {
			last = int64(must(r.writer.Publish(r.w.ctx, client.Message{Subject: "a", Value: []byte(strings.Repeat("x", size))})).Offset)
			published = time.Now()
		}
		return fmt.Errorf("it has %d of %d records, the last from node %d and not %d", next, last+1, from, m.id)
	})
}

func TestKafkaReadsInItsRack(t *testing.T) {
	for name, fault := range map[string]func(w *world, follower *machine){
		"partitioned": func(_ *world, follower *machine) { follower.isolate() },
		"behind":      func(w *world, follower *machine) { w.narrowTo(follower, 16<<10) },
		"stopped":     func(_ *world, follower *machine) { follower.stop() },
		"killed":      func(_ *world, follower *machine) { follower.kill() },
	} {
		t.Run(name, func(t *testing.T) {
			w, leader, follower := newZones(t, withRackReads)
			var options []kgo.Opt
			if name == "killed" { // nothing else makes franz-go leave a dead follower
				options = append(options, kgo.RecheckPreferredReplicaInterval(30*time.Second))
			}
			r := w.readInRack(follower.zone(), options...)
			r.getsFrom(follower, 5*time.Second, 10)
			fault(w, follower)
			for range 10 {
				r.getsFrom(leader, 40*time.Second, 100<<10)
			}
			if r.fetches > 200 {
				t.Errorf("%d fetches: the client goes back and forth", r.fetches)
			}
			w.heal()
			r.getsFrom(follower, 5*time.Minute, 10)
		})
	}
}

// A client may not reach the replica in its rack, or ignore that it was sent there.
func TestKafkaLeaderServesWhoReturnsFromItsRack(t *testing.T) {
	w, leader, follower := newZones(t, withRackReads)
	c := w.connectKafka(kgo.Rack(follower.zone()))
	defer c.Close()
	must(w.connect().Publish(w.ctx, client.Message{Subject: "a"}))
	ask := func() kmsg.FetchResponseTopicPartition {
		req := kmsg.NewPtrFetchRequest()
		req.Rack, req.Topics = follower.zone(), []kmsg.FetchRequestTopic{{Topic: "a", Partitions: make([]kmsg.FetchRequestTopicPartition, 1)}}
		return must(req.RequestWith(w.ctx, c.Broker(leader.id))).Topics[0].Partitions[0]
	}
	if got := ask(); got.PreferredReadReplica != int32(follower.id) || len(got.RecordBatches) > 0 {
		t.Errorf("at first: %+v", got)
	}
	if got := ask(); got.PreferredReadReplica != -1 || len(got.RecordBatches) == 0 {
		t.Errorf("then: %+v", got)
	}
	for _, b := range must(kmsg.NewPtrMetadataRequest().RequestWith(w.ctx, c)).Brokers {
		if b.Rack == nil || *b.Rack != w.machines[b.NodeID-1].zone() {
			t.Errorf("%+v lacks its rack", b)
		}
	}
}

func TestKafkaReadsAtTheLeaderWithoutAReplicaInItsRack(t *testing.T) {
	w, leader, follower := newZones(t, withRackReads)
	for _, rack := range []string{"elsewhere", leader.zone()} {
		w.readInRack(rack).getsFrom(leader, 5*time.Second, 10)
	}
	r := w.readInRack(follower.zone())
	r.getsFrom(follower, 5*time.Second, 10)
	_, err := follower.node().Catalog.UpdateStream(w.ctx, "a", catalog.StreamUpdate{Replicas: new(uint8(1))})
	w.ok(err, "update")
	w.placeOn("a", uint64(leader.id))
	r.getsFrom(leader, 20*time.Second, 10)
}

func TestKafkaIgnoresTheRackByDefault(t *testing.T) {
	w, leader, follower := newZones(t)
	r := w.readInRack(follower.zone())
	r.getsFrom(leader, 5*time.Second, 10)
	follower.kill()
	r.getsFrom(leader, 5*time.Second, 10)
}
