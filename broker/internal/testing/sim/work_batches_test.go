//go:build sim

package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/admin"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// batchWork checks that a consumer group skips no record while its handlers fail, its members pause and leave, and an
// operator pauses it. Members get records only between OnAssigned and OnRevoked. Confirmed commits hold.
func (r *trial) batchWork() {
	partitions := r.takePartitions(2)
	r.create(&adminv1.Stream{Name: "batches", Partitions: partitions})
	acked, seen := r.produce("batches", partitions), ledger{}
	reached := make([]uint64, partitions)
	process := func(rec client.Record) {
		if rec.Offset > reached[rec.Partition] {
			r.fail("order", "batches/%d: offset %d before %d", rec.Partition, rec.Offset, reached[rec.Partition])
		}
		reached[rec.Partition] = max(reached[rec.Partition], rec.Offset+1)
		seen.add(rec)
	}
	calm, commits := r.careful, r.confirmationsOf("batchers")
	for _, manual := range []bool{false, true} {
		c := r.connect()
		go func() {
			m := batchMember{r: r, manual: manual, calm: &calm, process: process, commits: commits, owns: map[uint32]bool{}}
			for m.run(c) {
			}
		}()
	}
	operator := admin.New(r.connect())
	go func() {
		defer operator.Close()
		for time.Sleep(3 * time.Second); !calm; time.Sleep(rand.N(10 * time.Second)) {
			if err := operator.PauseConsumerFor(r.ctx, "batchers", time.Hour); !errors.Is(err, admin.ErrUnknownConsumer) &&
				!errors.Is(err, client.ErrUnsupported) && r.ok(err, "pause") {
				time.Sleep(rand.N(time.Second))
				r.ok(operator.ResumeConsumer(r.ctx, "batchers"), "resume")
			}
		}
	}()
	r.finally(func() {
		calm = true
		r.awaitDelivered("batches", acked, seen)
		watcher := must(r.connect().Consumer(r.ctx, "batchers", "batches"))
		go func() { r.ok(watcher.Each(r.ctx, func(client.Record) error { return nil }), "last member") }()
		r.await("skipped", patience, func() error {
			if lag, err := watcher.Lag(r.ctx); err != nil || lag.Records > 0 {
				return fmt.Errorf("lag %+v, %v", lag, err)
			}
			return nil
		})
	})
}

// batchMember is a member of batchWork.
type batchMember struct {
	r       *trial
	manual  bool
	calm    *bool // it causes no trouble
	process func(client.Record)
	commits *confirmations

	group    *client.Consumer
	receiver *receiver
	owns     map[uint32]bool
}

var errHandler = errors.New("the handler fails")

func (m *batchMember) sometimes(n int) bool { return !*m.calm && rand.N(n) == 0 }

// run joins, and reads for a while. It reports whether the member should join again.
func (m *batchMember) run(c *client.Client) bool {
	r, options := m.r, []client.ConsumerOption{client.OnAssigned(m.own(true)), client.OnRevoked(m.own(false))}
	if m.manual {
		options = append(options, client.ManualCommit())
	}
	var err error
	m.receiver = m.commits.join()
	if m.group, err = c.Consumer(r.ctx, "batchers", "batches", options...); !r.ok(err, "join") {
		return false
	}
	defer m.group.Close()
	for !m.sometimes(10) {
		if m.sometimes(3) {
			err = m.group.Each(r.ctx, func(rec client.Record) error { return m.handle([]client.Record{rec}) })
		} else {
			err = m.group.EachBatch(r.ctx, 1+rand.N(200), rand.N(300*time.Millisecond), m.handle)
		}
		if err != errHandler && !errors.Is(err, client.ErrNotHeld) {
			return r.ok(err, "batches")
		}
	}
	return true
}

func (m *batchMember) own(owns bool) client.RebalanceFunc {
	return func(_ context.Context, _ *client.Consumer, ids []client.PartitionID) error {
		for _, id := range ids {
			if m.owns[id.Partition] == owns {
				m.r.fail("callbacks", "%v is reported twice: owned %t", id, owns)
			}
			m.owns[id.Partition] = owns
		}
		return nil
	}
}

func (m *batchMember) handle(batch []client.Record) error {
	if m.sometimes(8) {
		group, id := m.group, batch[0].PartitionID()
		group.PausePartitions(id)
		time.AfterFunc(rand.N(time.Second), func() { group.ResumePartitions(id) })
	}
	if m.sometimes(4) {
		time.Sleep(rand.N(500 * time.Millisecond))
	}
	if m.sometimes(5) {
		return errHandler
	}
	var confirmations []func()
	for _, rec := range batch {
		confirmations = append(confirmations, m.receiver.receive(rec))
		if m.process(rec); !m.owns[rec.Partition] {
			m.r.fail("callbacks", "a record of %v, which is not assigned", rec.PartitionID())
		}
	}
	if !m.manual {
		return nil
	}
	if err := m.group.CommitAll(m.r.ctx); err != nil {
		return err
	}
	for _, confirmed := range confirmations {
		confirmed()
	}
	return nil
}
