//go:build sim

package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	client "github.com/tidewire/tidewire/client/go"
)

// workloads start clients that check promises of docs/contract.md.
var workloads = map[string]func(*trial){
	"log":       (*trial).logWork,
	"retention": (*trial).retentionWork,
	"tier":      (*trial).tierWork,
	"erase":     (*trial).eraseWork,
	"streams":   (*trial).streamsWork,
	"ttl":       (*trial).ttlWork,
	"recover":   (*trial).recoverWork,
	"grow":      (*trial).growWork,
	"group":     (*trial).groupWork,
	"batches":   (*trial).batchWork,
	"queue":     (*trial).queueWork,
	"forward":   (*trial).forwardWork,
	"import":    (*trial).importWork,
	"failed":    (*trial).failedWork,
	"model":     (*trial).modelWork,
	"readonly":  (*trial).readOnlyWork,
	"kv":        (*trial).kvWork,
	"watch":     (*trial).watchWork,
	"grpc":      (*trial).grpcWork,
	"http":      (*trial).httpWork,
	"nats":      (*trial).natsWork,
	"kafka":     (*trial).kafkaWork,
}

// needsNewestFormat reports whether a workload cannot run while cluster.max-format holds the data format back.
func needsNewestFormat(workload string) bool { return workload == "import" || workload == "failed" }

// someWorkloads chooses the workloads of a seed.
func (r *trial) someWorkloads() []string {
	if r.manyPartitions > 0 { // they take the CPU time of several workloads
		return []string{pick("log", "group", "batches", "kafka")}
	}
	return sample(r.possible(namesOf(workloads)), 1+rand.N(3))
}

// place is where a record is.
type place struct {
	partition uint32
	offset    uint64
}

func (p place) compare(other place) int {
	return cmp.Or(cmp.Compare(p.partition, other.partition), cmp.Compare(p.offset, other.offset))
}

// ledger has the places of records, by their ids.
type ledger map[string]place

// valueOf returns a record value of a random size that starts with the id.
func valueOf(id string) []byte {
	return []byte(id + " " + strings.Repeat("x", rand.N(smallValueBytes)))
}

// idOf returns the id of a value. A corrupt value has an id that no record was published with.
func idOf(value []byte) string { return strings.TrimSuffix(strings.TrimRight(string(value), "x"), " ") }

func (l ledger) add(r client.Record) { l[idOf(r.Value)] = place{r.Partition, r.Offset} }

func (l ledger) has(id string) bool { _, ok := l[id]; return ok }

// covers returns nil if l has each record of want, in the same place.
func (l ledger) covers(want ledger) error {
	var missing []place
	for id, at := range want {
		if got, ok := l[id]; !ok || got != at {
			missing = append(missing, at)
		}
	}
	if len(missing) > 0 {
		return fmt.Errorf("%d of %d records are missing, such as %v", len(missing), len(want), missing[:min(5, len(missing))])
	}
	return nil
}

// keys is the number of keys that produce uses in turn, for each partition.
const keys = 7

// produce publishes bursts of records, and returns those that were acked so far. No publish may fail, and the acks of a
// partition have consecutive offsets. A second client checks that a linearizable read sees each acked record.
func (r *trial) produce(stream string, partitions uint32) (acked ledger) {
	acked, ends, c := ledger{}, map[uint32]uint64{}, r.connect()
	publish := func(number int) error {
		id := fmt.Sprint(stream, "#", number)
		m := client.Message{Subject: stream, Key: fmt.Append(nil, number%(keys*int(partitions))), Value: r.value(id)}
		return c.PublishAsync(r.ctx, m, func(a client.Ack, err error) {
			if !r.ok(err, "publish to "+stream) {
				return
			}
			if a.Offset != ends[a.Partition] || int(a.Quorum) <= r.replicas/2 {
				r.fail("ack", "%s: %+v, want offset %d on a majority", stream, a, ends[a.Partition])
			}
			ends[a.Partition], acked[id] = a.Offset+1, place{a.Partition, a.Offset}
			r.counts["acks"]++
		})
	}
	r.goWriter("the producer of "+stream, func() {
		for number := 0; r.pause(400 * time.Millisecond); {
			for range 1 + rand.N(5) {
				r.ok(publish(number), "publish to "+stream)
				number++
				time.Sleep(rand.N(2 * time.Millisecond))
			}
		}
		r.ok(c.Flush(r.ctx), "flush")
	})
	reader := r.connect()
	r.goWriter("the reader of "+stream, func() {
		for r.pause(500 * time.Millisecond) {
			end := ends[0]
			got, err := reader.Fetch(r.ctx, stream, 0, client.FromNext(), client.Linearizable())
			if r.ok(err, "fetch from "+stream) && got.HighWatermark < end {
				r.fail("stale", "%s/0 ends at %d after the ack of offset %d", stream, got.HighWatermark, end-1)
			}
		}
	})
	return acked
}

// ok fails the test if a call has returned an error.
func (w *world) ok(err error, call string) bool {
	if err != nil {
		w.fail("error", "%s: %v", call, err)
	}
	return err == nil
}

// read returns all records of a stream. None may be there twice.
func (w *world) read(c *client.Client, stream string, partitions uint32) ledger {
	ctx, cancel := context.WithTimeout(w.ctx, patience)
	defer cancel()
	stored := ledger{}
	for p := range partitions {
		for from := client.FromFirst(); ; {
			got, err := c.Fetch(ctx, stream, p, from, client.Linearizable())
			if errors.Is(err, client.ErrOffsetRange) && len(stored) > 0 && partitions == 1 { // retention has overtaken the read
				stored, from = ledger{}, client.FromFirst()
				continue
			}
			if !w.ok(err, "read "+stream) {
				break
			}
			for _, rec := range got.Records {
				if id := idOf(rec.Value); stored.has(id) {
					w.fail("duplicate", "%s: %s at %v and at offset %d", rec.Subject, id, stored[id], rec.Offset)
				}
				stored.add(rec)
			}
			if from = client.FromOffset(got.Next); got.Next >= got.HighWatermark {
				break
			}
		}
	}
	return stored
}

// checkStored checks that a stream has these records, and returns all that it has.
func (w *world) checkStored(stream string, partitions uint32, want ledger) ledger {
	stored := w.read(w.connect(), stream, partitions)
	if err := stored.covers(want); err != nil && w.failures["error"] == 0 {
		w.fail("lost", "%s: %v", stream, err)
	}
	return stored
}

// awaitDelivered waits until the readers of a stream have received each acked record.
func (w *world) awaitDelivered(stream string, acked, seen ledger) {
	if err := within(patience, func() error { return seen.covers(acked) }); err != nil {
		w.fail("skipped", "the readers of %s: %v", stream, err)
	}
}
