package consume_test

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/admin"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/sources"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// books is a worker of the queue on jobs, whose results go to the stream ledger.
type books struct {
	*jobs
	nodes  []*node.Node
	dir    string // of a single node
	ledger *catalog.Stream
	ahead  atomic.Int64 // of the nodes' clock
}

func (b *books) clock(c *env.Config) {
	c.Clock = func() time.Time { return time.Now().Add(time.Duration(b.ahead.Load())) }
}

func startBooks(t *testing.T) *books {
	t.Parallel()
	b := &books{dir: t.TempDir()}
	b.open(t, StartNode(t, b.dir, b.clock))
	return b
}

func (b *books) open(t *testing.T, nodes ...*node.Node) {
	b.nodes = nodes
	CreateOn(t, nodes[0], catalog.StreamSpec{Name: "jobs"})
	b.ledger = CreateOn(t, nodes[0], catalog.StreamSpec{Name: "ledger"})
	b.jobs = connectJobs(t, nodes[0])
}

func (b *books) restart() {
	_ = b.Close()
	StopNode(b.t, b.node)
	b.nodes = []*node.Node{StartNode(b.t, b.dir, b.clock)}
	b.jobs = connectJobs(b.t, b.nodes[0])
}

// passWindow makes the ledger forget all ids.
func (b *books) passWindow() {
	b.t.Helper()
	probe := client.Message{Subject: "ledger", ID: fmt.Sprint("probe ", b.ahead.Load())}
	for first := true; ; first = false {
		ack, err := b.Publish(b.ctx, probe)
		if err == nil && !first && !ack.Duplicate {
			return
		}
		for range 20 {
			b.ahead.Add(int64(time.Second))
			_, failed := b.Publish(b.ctx, client.Message{Subject: "ledger"})
			err = errors.Join(err, failed)
		}
		if err != nil {
			b.t.Fatal(err)
		}
	}
}

func entries(values ...string) (all []client.Message) {
	for _, v := range values {
		all = append(all, client.Message{Subject: "ledger", Value: []byte(v)})
	}
	return all
}

// refusedEntry is a result that no partition stores.
var refusedEntry = client.Message{Subject: "ledger", Delay: time.Hour, TTL: time.Minute}

// half stores only the first result of a job, like a worker that is killed between two results.
func (b *books) half(d client.Delivery, value string) {
	b.t.Helper()
	if err := d.Forward(b.ctx, entries(value)[0], refusedEntry); !errors.Is(err, client.ErrLimit) {
		b.t.Fatalf("with a result that is refused: %v", err)
	}
}

func (b *books) forward(d client.Delivery, values ...string) {
	b.t.Helper()
	b.must(d.Forward(b.ctx, entries(values...)...))
	b.must(b.queue.Flush(b.ctx))
}

func (b *books) must(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

func (b *books) wantLedger(want ...string) {
	b.t.Helper()
	var got []string
	for _, v := range FetchAll(b.t, LeaderOf(b.t, b.nodes, b.ledger), b.ledger) {
		if v != "" {
			got = append(got, v)
		}
	}
	if !slices.Equal(got, want) {
		b.t.Fatalf("the ledger has %q, want %q", got, want)
	}
}

// awaitPins waits until the ledger has so many sources and pins.
func (b *books) awaitPins(wantSources, wantPins int) {
	b.t.Helper()
	leader := LeaderOf(b.t, b.nodes, b.ledger)
	Eventually(b.t, fmt.Sprintf("the ledger has %d sources with %d pins", wantSources, wantPins), func() bool {
		leader.Consumers.SourcesDue()
		count, pins := 0, 0
		ReplicaOn(b.t, leader, b.ledger).Raft.ReadSources(func(t *sources.Table) {
			for s := range t.Consumers {
				count++
				pins += s.Unfinished
			}
		})
		return count == wantSources && pins == wantPins
	})
}

func (b *books) seek(offset uint64) {
	b.must(b.queue.Close())
	Administer(b.t, b.node).SeekTo("workers", offset)
	b.join()
}

// group joins the consumer group readers, and returns it with its next records.
func (b *books) group(count int) (c *client.Consumer, records []client.Record) {
	b.t.Helper()
	c, err := b.Consumer(b.ctx, "readers", "jobs", client.ManualCommit())
	b.must(err)
	for r, err := range c.All(b.ctx) {
		b.must(err)
		records = append(records, r)
		if len(records) == count {
			break
		}
	}
	return c, records
}

// A job is stuck while others pass it, the window ends, and the node restarts.
func TestForwardAfterWindow(t *testing.T) {
	b := startBooks(t)
	b.add("", "stuck", 0)
	b.join()
	b.half(b.next("stuck"), "debit")
	want := []string{"debit"}
	for i := range 20 {
		value := fmt.Sprint(i)
		b.add("", value, 0)
		b.forward(b.next(value), value)
		want = append(want, value)
	}
	b.awaitPins(1, 1)
	b.passWindow()
	b.restart()
	b.join()
	b.forward(b.next("stuck"), "debit again", "credit")
	b.wantLedger(append(want, "credit")...)
	b.awaitPins(1, 0)
}

func TestForwardOfGroupAfterWindow(t *testing.T) {
	b := startBooks(t)
	b.add("", "job", 0)
	c, records := b.group(1)
	if err := c.Forward(b.ctx, records[0], entries("debit")[0], refusedEntry); !errors.Is(err, client.ErrLimit) {
		t.Fatalf("with a result that is refused: %v", err)
	}
	b.must(c.Close())
	b.passWindow()
	c, records = b.group(1)
	b.must(c.Forward(b.ctx, records[0], entries("debit again", "credit")...))
	b.wantLedger("debit", "credit")
	b.awaitPins(1, 0)
}

// A worker stalls beyond AckWait, and forwards after another delivery has finished the job.
func TestForwardOfLateWorker(t *testing.T) {
	b := startBooks(t)
	b.add("", "job", 0)
	b.join()
	stalled := b.next("job")
	stalled.Extend(time.Millisecond)
	b.forward(b.next("job"), "in time")
	b.awaitPins(1, 0)
	b.passWindow()
	late := stalled.Input().Result(0, entries("late")[0])
	if _, err := b.Publish(b.ctx, late); !errors.Is(err, client.ErrSourceFinished) {
		t.Errorf("a late result: %v", err)
	}
	stalled.Nak(0) // of a watchdog; it does not finish the record
	b.must(stalled.Forward(b.ctx, entries("late")...))
	b.wantLedger("in time")
}

// A record that the application has itself acked or committed is finished, but no other worker has stored its results.
func TestForwardAfterOwnAnswer(t *testing.T) {
	b := startBooks(t)
	b.add("", "first", 0)
	b.add("", "second", 0)
	b.join()
	first := b.next("first")
	first.Ack()
	b.forward(b.next("second"), "queue 2")
	c, records := b.group(2)
	b.must(c.Forward(b.ctx, records[1], entries("group 2")...))
	b.awaitPins(2, 0)
	b.forward(first, "queue 1")
	b.must(c.Forward(b.ctx, records[0], entries("group 1")...))
	b.wantLedger("queue 2", "group 2", "queue 1", "group 1")
}

func TestForwardAfterSeek(t *testing.T) {
	b := startBooks(t)
	for _, value := range []string{"skipped", "done", "half"} {
		b.add("", value, 0)
	}
	b.join()
	b.seek(1)
	b.forward(b.next("done"), "done")
	b.awaitPins(1, 0)

	b.seek(0) // within the window
	b.forward(b.next("skipped"), "skipped")
	b.forward(b.next("done"), "done within the window")
	b.half(b.next("half"), "half")
	b.wantLedger("done", "skipped", "half")

	b.passWindow()
	b.seek(1)
	b.forward(b.next("done"), "done again")
	b.forward(b.next("half"), "half again")
	b.wantLedger("done", "skipped", "half", "done again", "half again")
	b.awaitPins(1, 0)
}

// redrive redrives one job of the queue, as soon as it has failed.
func (b *books) redrive() {
	api := adminv1.NewConsumerServiceClient(Administer(b.t, b.node).Conn)
	Eventually(b.t, "a job is redriven", func() bool {
		got, err := api.RedriveConsumer(b.ctx, &adminv1.RedriveConsumerRequest{Consumer: "workers"})
		b.must(err)
		return got.Published == 1
	})
}

// A failed job is not finished, so its results stay pinned while later ones are released.
func TestForwardOfFailedJob(t *testing.T) {
	b := startBooks(t)
	b.add("", "failing", 0)
	b.add("", "later", 0)
	b.join()
	d := b.next("failing")
	b.half(d, "debit")
	d.Reject("the credit is refused")
	b.forward(b.next("later"), "later")
	b.awaitPins(1, 1)
	b.passWindow()
	b.redrive()
	b.forward(b.next("failing"), "debit again", "credit")
	b.wantLedger("debit", "later", "credit")
	b.awaitPins(1, 0)
}

// A seek leaves a failed job in place, and its results with it.
func TestForwardOfFailedJobAfterSeek(t *testing.T) {
	b := startBooks(t)
	b.add("", "failing", 0)
	b.add("", "half", 0)
	b.join()
	d := b.next("failing")
	b.half(d, "debit")
	d.Reject("the credit is refused")
	b.half(b.next("half"), "half")
	api := adminv1.NewQueueServiceClient(Administer(t, b.node).Conn)
	Eventually(t, "the job has failed", func() bool {
		got, err := api.ListFailedJobs(b.ctx, &adminv1.ListFailedJobsRequest{Consumer: "workers"})
		b.must(err)
		return len(got.Jobs) == 1
	})
	b.seek(2)
	b.add("", "later", 0)
	b.forward(b.next("later"), "later")
	b.awaitPins(1, 1)
	b.passWindow()
	b.restart()
	b.join()
	b.redrive()
	b.forward(b.next("failing"), "debit again", "credit")
	b.wantLedger("debit", "half", "later", "credit")
	b.awaitPins(1, 0)
}

// A worker that holds a job stores its results, even if the record has expired. One that has lost the job does not:
// the queue has continued, so they could follow those of a newer record with the key.
func TestForwardOfExpiredJob(t *testing.T) {
	b := startBooks(t)
	for _, key := range []string{"held", "lost"} {
		_, err := b.Publish(b.ctx, client.Message{Subject: "jobs", Key: []byte(key), Value: []byte(key), TTL: time.Hour})
		b.must(err)
	}
	b.add("lost", "newer", 0)
	b.join(client.AckWait(10 * time.Hour))
	held, lost := b.next("held"), b.next("lost")
	b.ahead.Add(int64(2 * time.Hour))
	lost.Extend(time.Millisecond)
	b.forward(b.next("newer"), "newer")
	b.awaitPins(1, 0)
	b.forward(held, "held")
	b.must(lost.Forward(b.ctx, entries("lost")...))
	if err := b.queue.Flush(b.ctx); !errors.Is(err, client.ErrNotHeld) {
		t.Errorf("the ack of the lost job: %v", err)
	}
	b.wantLedger("newer", "held")
}

// The queue has finished a dead letter, and the ledger knows that. After a redrive, its results still are not late.
func TestForwardOfDeadLetter(t *testing.T) {
	b := startBooks(t)
	CreateOn(t, b.node, catalog.StreamSpec{Name: "dead"})
	b.add("", "failing", 0)
	b.join(client.DeadLetter("dead"))
	d := b.next("failing")
	b.half(d, "debit")
	d.Reject("the credit is refused")
	b.awaitPins(1, 0)
	b.redrive()
	b.forward(b.next("failing"), "by its id a duplicate", "credit")
	b.wantLedger("debit", "credit")
}

func TestSourceEndsWithItsConsumer(t *testing.T) {
	b := startBooks(t)
	b.add("", "job", 0)
	b.join()
	b.half(b.next("job"), "first consumer")
	remove := func() {
		_ = b.queue.Close()
		operator := admin.New(b.Client)
		defer operator.Close()
		b.must(operator.DeleteConsumer(b.ctx, "workers"))
	}
	b.passWindow()
	remove()
	b.join()
	orphan := b.next("job")
	b.half(orphan, "second consumer")
	remove()
	b.awaitPins(0, 0)
	b.must(orphan.Forward(b.ctx, entries("by its id a duplicate", "without a consumer")...))
	b.awaitPins(0, 0)

	b.passWindow()
	b.join()
	b.half(b.next("job"), "third consumer")
	b.awaitPins(1, 1)
	_ = b.queue.Close()
	b.must(b.DeleteStream(b.ctx, "jobs", true))
	b.awaitPins(0, 0)
	b.wantLedger("first consumer", "second consumer", "without a consumer", "third consumer")
}

// A result with an id of its own has no source. A worker of 0.3.0 gives its results only ids, which a new one shares.
func TestForwardWithIDs(t *testing.T) {
	b := startBooks(t)
	b.add("", "job", 0)
	b.join()
	d := b.next("job")
	old := func(index int) client.Message {
		m := entries(fmt.Sprint("old ", index))[0]
		m.ID = fmt.Sprintf("workers/%d/0/0/%d/%d", d.StreamID(), d.Stored().UnixMilli(), index)
		return m
	}
	_, err := b.Publish(b.ctx, old(0))
	b.must(err)
	own := client.Message{Subject: "ledger", Value: []byte("own"), ID: "own"}
	if err := d.Forward(b.ctx, append(entries("new 0", "new 1"), own, refusedEntry)...); !errors.Is(err, client.ErrLimit) {
		t.Fatalf("with a result that is refused: %v", err)
	}
	_, err = b.Publish(b.ctx, old(1))
	b.must(err)
	b.awaitPins(1, 1)
	b.passWindow()
	b.must(d.Forward(b.ctx, own))
	b.wantLedger("old 0", "new 1", "own", "own")
}

// The records of a batch come from more sources than a PUBLISH can name.
func TestManySources(t *testing.T) {
	b := startBooks(t)
	const count = 3 * wire.MaxSources
	for _, wantDuplicates := range []bool{false, true} {
		for i := range count {
			m := client.Message{Subject: "ledger", ID: fmt.Sprint(i, wantDuplicates)}
			m.Origin = &client.Origin{Source: wire.Source{Import: wire.IDOf(fmt.Sprint(i)), Subject: "ledger"}}
			b.must(b.PublishAsync(b.ctx, m, func(ack client.Ack, err error) {
				if err != nil || ack.Duplicate != wantDuplicates || ack.Offset != uint64(i) {
					t.Errorf("record %d: %v, %v", i, ack, err)
				}
			}))
		}
		b.must(b.Flush(b.ctx))
	}
}

// wantUnfinished checks the metric tidewire_unfinished_records.
func (b *books) wantUnfinished(results, lines float64) {
	b.t.Helper()
	families, err := b.node.Metrics.Gatherer().Gather()
	b.must(err)
	got := make(map[string]float64)
	for _, family := range families {
		if family.GetName() != "tidewire_unfinished_records" {
			continue
		}
		for _, series := range family.Metric {
			got[series.Label[0].GetValue()] = series.Gauge.GetValue()
		}
	}
	if want := map[string]float64{"consumer": results, "import": lines}; !maps.Equal(got, want) {
		b.t.Errorf("the unfinished records are %v, want %v", got, want)
	}
}

// A rerun must not skip lines that corruption has destroyed. Losses before and after the import do not concern it.
func TestImportWithLostRecords(t *testing.T) {
	b := startBooks(t)
	source := wire.Source{Import: wire.IDOf("night"), Subject: "ledger"}
	for _, origin := range []*client.Origin{nil, {Source: source}, nil} {
		_, err := b.Publish(b.ctx, client.Message{Subject: "ledger", Origin: origin})
		b.must(err)
		if origin != nil {
			b.wantUnfinished(0, 1)
			_, err = b.FinishImport(b.ctx, "ledger", 0, source, client.ImportProgress{Finished: 1})
			b.must(err)
			b.wantUnfinished(0, 0)
		}
	}
	for _, lost := range []uint64{0, 2, 1} {
		b.must(b.node.Catalog.NoteCorruption(b.ctx, b.ledger.Partitions[0].Group, lost, lost+1))
		if _, err := b.Import(b.ctx, "ledger", 0, source); errors.Is(err, client.ErrDataLoss) != (lost == 1) {
			t.Errorf("after the loss of offset %d: %v", lost, err)
		}
	}
}

// A client that may publish to the output cannot make it take another consumer's results for repetitions.
func TestSourceNeedsPermission(t *testing.T) {
	s := startTeams(t)
	team, guest, ctx := s.client("team"), s.client("guest"), Short(t)
	if _, err := team.Publish(ctx, client.Message{Subject: "jobs.secret"}); err != nil {
		t.Fatal(err)
	}
	q, err := team.Queue(ctx, "workers", "jobs.>")
	if err != nil {
		t.Fatal(err)
	}
	got, err := q.Fetch(ctx, 1, Patience)
	if err != nil || len(got) != 1 {
		t.Fatal(got, err)
	}
	result := client.Message{Subject: "dead.public", Value: []byte("result")}
	forged := got[0].Input().Result(0, result)
	forged.Value = []byte("forged")
	foreignImport := client.Message{Subject: "dead.public", Value: []byte("forged")}
	foreignImport.Origin = &client.Origin{Source: wire.Source{Import: wire.IDOf("night"), Subject: "dead.secret"}}
	plain := client.Message{Subject: "dead.public", Value: []byte("plain")}
	for _, m := range []client.Message{plain, plain, forged, foreignImport, plain} { // the last four may share a batch
		err := guest.PublishAsync(ctx, m, func(_ client.Ack, err error) {
			if errors.Is(err, client.ErrDenied) != (m.Origin != nil) {
				t.Errorf("the record %q with the origin %v: %v", m.Value, m.Origin, err)
			}
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	_ = guest.Flush(ctx)
	_, err = guest.FinishImport(ctx, "dead", 0, foreignImport.Origin.Source, client.ImportProgress{Finished: 100})
	if !errors.Is(err, client.ErrDenied) {
		t.Errorf("finishing another subject's import: %v", err)
	}
	if err := got[0].Forward(ctx, result); err != nil {
		t.Fatal(err)
	}
	all, err := team.Fetch(ctx, "dead", 0)
	if err != nil || len(all.Records) != 4 || string(all.Records[3].Value) != "result" {
		t.Errorf("the stream has %+v and %v, want three plain records and the result", all, err)
	}
}
