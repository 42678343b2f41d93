//go:build sim

package sim

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// groupWork checks that a consumer group skips no record, not even for a while, and that its confirmed commits hold.
func (r *trial) groupWork() {
	partitions := r.takePartitions(2)
	r.create(&adminv1.Stream{Name: "group", Partitions: partitions})
	acked, seen := r.produce("group", partitions), ledger{}
	reached := make([]uint64, partitions)
	process := func(rec client.Record) {
		if rec.Offset > reached[rec.Partition] {
			r.fail("order", "group/%d: offset %d before %d", rec.Partition, rec.Offset, reached[rec.Partition])
		}
		reached[rec.Partition] = max(reached[rec.Partition], rec.Offset+1)
		seen.add(rec)
	}
	commits := r.confirmationsOf("readers")
	for range 2 {
		receiver := commits.join()
		member := must(r.connect().Consumer(r.ctx, "readers", "group"))
		handle := func(rec client.Record) error {
			confirmed := receiver.receive(rec)
			process(rec)
			if rand.N(5) > 0 {
				return nil // the client commits by itself
			}
			if err := member.CommitRecords(r.ctx, []client.Record{rec}); !errors.Is(err, client.ErrNotHeld) && r.ok(err, "commit") {
				confirmed()
			}
			return nil
		}
		go func() { r.ok(member.Each(r.ctx, handle), "consumer group") }()
	}
	r.finally(func() { r.awaitDelivered("group", acked, seen) })
}

// plannedFaults are the faults that an operator causes on purpose.
var plannedFaults = []string{"stop", "move", "transfer", "drain", "autopilot", "upgrade"}

// onlyPlannedFaults reports whether all faults so far were planned. The mode why does not count its faults.
func (r *trial) onlyPlannedFaults() bool {
	return !r.careful && r.counts["planned"] == r.counts["faults"]
}

// queueWork forwards each job or dead-letters it. Either way, each job must have exactly one result.
// As long as all faults were planned, only a Nak or the ack wait lets a job run again. Confirmed acks hold.
func (r *trial) queueWork() {
	r.create(&adminv1.Stream{Name: "jobs", Partitions: 1})
	r.create(&adminv1.Stream{Name: "results", Partitions: 1, IdWindow: durationpb.New(time.Hour)})
	acked, seen := r.produce("jobs", 1), ledger{}
	taken := map[uint64]bool{} // the offsets of the jobs that must not run again
	acks := r.confirmationsOf("workers")
	for range 2 {
		receiver := acks.join()
		q := must(r.connect().Queue(r.ctx, "workers", "jobs",
			client.AckWait(5*time.Second), client.MaxDeliveries(1000), client.DeadLetter("results.dead")))
		go func() {
			for d, err := range q.All(r.ctx) {
				if !r.ok(err, "queue") {
					return
				}
				if taken[d.Offset] && r.onlyPlannedFaults() {
					r.fail("twice", "the job at offset %d runs again after planned changes", d.Offset)
				}
				taken[d.Offset] = true
				confirmed, forwarded := receiver.receive(d.Record), false
				slow := time.AfterFunc(2*time.Second, func() { delete(taken, d.Offset) }) // the prefetch may have used the rest
				switch seen.add(d.Record); {
				case !r.careful && rand.N(20) == 0:
					delete(taken, d.Offset)
					d.Nak(100 * time.Millisecond)
				case !r.careful && d.Offset%17 == 0:
					d.Reject("no")
				default:
					forwarded = r.ok(d.Forward(r.ctx, client.Message{Subject: "results", Value: d.Value}), "forward")
				}
				slow.Stop()
				if forwarded && rand.N(5) == 0 && r.flush(r.ctx, q) {
					confirmed()
				}
			}
		}()
	}
	r.finally(func() {
		r.awaitDelivered("jobs", acked, seen)
		c := r.connect()
		time.Sleep(10 * time.Second) // a second result could still come
		r.await("skipped", patience, func() error {
			results := r.read(c, "results", 1)
			for id, at := range acked {
				if !results.has(id) {
					return fmt.Errorf("the job at %v has no result", at)
				}
			}
			return nil
		})
	})
}
