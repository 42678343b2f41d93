package test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/testing/harness"
)

// partitionID names a partition.
type partitionID struct {
	stream    string
	partition uint32
}

// storedRecord is an acknowledged record, as a subscriber must receive it.
type storedRecord struct {
	offset  uint64
	subject string
	value   string
}

// ackedRecords has all acknowledged records, by partition and offset.
type ackedRecords struct {
	mu      sync.Mutex
	records map[partitionID]map[uint64]storedRecord
	err     error
}

func newAckedRecords() *ackedRecords {
	return &ackedRecords{records: make(map[partitionID]map[uint64]storedRecord)}
}

func (s *ackedRecords) publish(ctx context.Context, c *client.Client, subject, key, value string) error {
	return c.PublishAsync(ctx, client.Message{Subject: subject, Key: []byte(key), Value: []byte(value)}, func(ack client.Ack, err error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		p := partitionID{ack.Stream, ack.Partition}
		switch _, taken := s.records[p][ack.Offset]; {
		case err != nil:
			s.err = err
		case taken:
			s.err = fmt.Errorf("two records were acknowledged as %v", ack)
		case s.records[p] == nil:
			s.records[p] = make(map[uint64]storedRecord)
			fallthrough
		default:
			s.records[p][ack.Offset] = storedRecord{ack.Offset, subject, value}
		}
	})
}

// matching returns the records that a subscription with this filter must receive, by partition and in order.
func (s *ackedRecords) matching(t *testing.T, filter string) (by map[partitionID][]storedRecord, total int) {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil {
		t.Fatal(s.err)
	}
	by = make(map[partitionID][]storedRecord)
	for p, records := range s.records {
		for offset := range uint64(len(records)) {
			r, ok := records[offset]
			if !ok {
				t.Fatalf("%v: no record was acknowledged at offset %d, although %d were acknowledged", p, offset, len(records))
			}
			if matches(filter, r.subject) {
				by[p] = append(by[p], r)
				total++
			}
		}
	}
	return by, total
}

// matches implements the rule of docs/protocol.md again, without the code of the broker: * matches one token, > matches one or more.
func matches(filter, subject string) bool {
	f, s := strings.Split(filter, "."), strings.Split(subject, ".")
	for i, token := range f {
		switch {
		case token == ">":
			return len(s) > i
		case i >= len(s) || token != "*" && token != s[i]:
			return false
		}
	}
	return len(f) == len(s)
}

// TestFilters subscribes with many filters. Meanwhile clients publish to several streams and partitions, in batches with mixed subjects,
// and new streams appear. Each subscription must receive exactly the records that match its filter, in the order of each partition.
func TestFilters(t *testing.T) {
	seed := harness.Seed(t)
	rng := rand.New(rand.NewPCG(seed, 4))
	s := harness.NewServer(t, harness.Config{})
	c := harness.Connect(t, s.Address(), client.WithMaxBatchRecords(50))
	ctx := harness.Context(t)
	for _, cfg := range []client.StreamConfig{
		{Name: "orders", Partitions: 3},
		{Name: "audit", Subjects: []string{"audit.*.log", "trail.>"}, Partitions: 2},
	} {
		if _, err := c.CreateStream(ctx, cfg); err != nil {
			t.Fatal(err)
		}
	}
	subjects := []string{"orders", "orders.new", "orders.paid", "orders.eu.new", "orders.eu.paid.late",
		"audit.orders.log", "audit.users.log", "trail.a", "trail.a.b.c",
		"late", "late.new", "later.eu.new"} // the node creates these streams with their first record
	filters := []string{">", "*", "*.new", "orders", "orders.>", "orders.*", "orders.*.new", "*.eu.>", "*.*.*.*",
		"audit.*.log", "trail.>", "late.>", "orders.eu.paid.late", "nothing.here"}

	subs := make([]*client.Subscription, len(filters))
	for i, f := range filters {
		var err error
		if subs[i], err = c.Subscribe(ctx, f, client.FromFirst()); err != nil {
			t.Fatalf("subscribe %s: %v", f, err)
		}
	}
	const records = 30_000
	all := newAckedRecords()
	for i := range records {
		subject := subjects[rng.IntN(min(len(subjects), 5+i*len(subjects)/(records/2)))]
		key := ""
		if rng.IntN(2) == 0 {
			key = fmt.Sprint(rng.IntN(20))
		}
		if err := all.publish(ctx, c, subject, key, fmt.Sprintf("%d %s", i, subject)); err != nil {
			t.Fatal(err)
		}
	}
	if err := c.Flush(ctx); err != nil {
		t.Fatal(err)
	}
	for i, f := range filters {
		expect(t, subs[i], f, all)
	}
	// Read everything again from the first record, now that the node was killed and has nothing in memory.
	s.Kill()
	s.Start()
	for _, f := range filters {
		sub, err := c.Subscribe(ctx, f, client.FromFirst())
		if err != nil {
			t.Fatalf("subscribe %s: %v", f, err)
		}
		expect(t, sub, f, all)
	}
}

// expect reads until the subscription has received as many records as its filter matches. It compares them, partition by partition.
func expect(t *testing.T, sub *client.Subscription, filter string, all *ackedRecords) {
	t.Helper()
	want, total := all.matching(t, filter)
	got := 0
	ctx := harness.Context(t)
	if total == 0 {
		if err := sub.Close(); err != nil {
			t.Error(err)
		}
		for rec, err := range sub.All(ctx) {
			if err == nil {
				t.Fatalf("%s: received %s, which does not match", filter, rec.Subject)
			}
		}
		return
	}
	for rec, err := range sub.All(ctx) {
		if err != nil {
			t.Fatalf("%s, after %d of %d records: %v", filter, got, total, err)
		}
		p := partitionID{rec.Stream, rec.Partition}
		r := storedRecord{rec.Offset, rec.Subject, string(rec.Value)}
		if len(want[p]) == 0 || want[p][0] != r {
			t.Fatalf("%s, %v: received %v, want %v", filter, p, r, want[p][:min(1, len(want[p]))])
		}
		want[p] = want[p][1:]
		if got++; got == total {
			break
		}
	}
	if err := sub.Close(); err != nil {
		t.Error(err)
	}
}

// TestResume ends a subscription and goes on from its positions with another client, again and again. Sometimes the node is killed in
// between. Each record must arrive once and in order.
func TestResume(t *testing.T) {
	t.Parallel()
	seed := harness.Seed(t)
	rng := rand.New(rand.NewPCG(seed, 5))
	s := harness.NewServer(t, harness.Config{})
	c := harness.Connect(t, s.Address())
	ctx := harness.Context(t)
	if _, err := c.CreateStream(ctx, client.StreamConfig{Name: "resume", Partitions: 3}); err != nil {
		t.Fatal(err)
	}
	all := newAckedRecords()
	const records = 5000
	for i := range records {
		if err := all.publish(ctx, c, "resume."+fmt.Sprint(i%7), "", fmt.Sprint(i)); err != nil {
			t.Fatal(err)
		}
	}
	if err := c.Flush(ctx); err != nil {
		t.Fatal(err)
	}
	want, total := all.matching(t, "resume.>")
	var positions []client.Position
	for sessionCount := 0; total > 0; sessionCount++ {
		if sessionCount%4 == 3 {
			s.Kill()
			s.Start()
		}
		reader := harness.Connect(t, s.Address())
		sub, err := reader.Subscribe(ctx, "resume.>", client.FromFirst(), client.FromPositions(positions), client.Window(64<<10))
		if err != nil {
			t.Fatal(err)
		}
		left := min(total, 1+rng.IntN(400))
		for rec, err := range sub.All(ctx) {
			if err != nil {
				t.Fatal(err)
			}
			p := partitionID{rec.Stream, rec.Partition}
			if r := (storedRecord{rec.Offset, rec.Subject, string(rec.Value)}); len(want[p]) == 0 || want[p][0] != r {
				t.Fatalf("session %d, %v: received %v, want %v", sessionCount, p, r, want[p][:min(1, len(want[p]))])
			}
			want[p] = want[p][1:]
			total--
			if left--; left == 0 {
				break
			}
		}
		positions = sub.Positions()
		if err := reader.Close(); err != nil {
			t.Error(err)
		}
	}
}

// TestSlowReaders has three subscribers: one reads, one asks for little and does not read it, and one asks for much and does not read its
// socket. The first must receive every record meanwhile, and the node must keep only a bounded amount of memory for the others.
func TestSlowReaders(t *testing.T) {
	seed := harness.Seed(t)
	s := harness.NewServer(t, harness.Config{})
	j := harness.NewJournal(seed, "slow", 2)
	j.NewStream(t, s.Address())

	const credit = 32 << 20
	stuck, err := harness.DialReader(s.Address())
	if err != nil {
		t.Fatal(err)
	}
	defer stuck.Close()
	if err := stuck.Subscribe("slow.>", credit); err != nil {
		t.Fatal(err)
	}
	slow, err := harness.Connect(t, s.Address()).Subscribe(harness.Context(t), "slow.>", client.FromFirst(), client.Window(64<<10))
	if err != nil {
		t.Fatal(err)
	}
	subscriber := harness.StartSubscriber(t, j, s.Address())
	producer := harness.StartProducer(t, j, s.Address(), harness.ProducerConfig{BatchRecords: 100})

	records := int64(300_000) // more than the credit and the window allow
	if harness.RaceDetector {
		records = 150_000
	}
	began := time.Now()
	await(t, j, s, records)
	producer.Finish(t)
	if _, err := subscriber.AwaitAll(s.Address()); err != nil {
		t.Fatalf("the fast reader: %v", err)
	}
	took := time.Since(began)
	seen, _ := subscriber.Seen()
	memory := s.Usage(t)
	harness.Report(t, "a fast reader beside slow ones", "%d records in %.2f s (%.0f/s); node at most %d MiB", seen, took.Seconds(), float64(seen)/took.Seconds(), memory.Peak>>20)
	if bound := int64(1 << 30); memory.Peak > bound {
		t.Errorf("the node used %d MiB of memory, the limit is %d", memory.Peak>>20, bound>>20)
	}

	// Now the other subscribers read. They must not miss a record.
	if _, err := stuck.Drain(credit); err != nil {
		t.Errorf("the reader that did not read its socket: %v", err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*harness.Timeout)
	defer cancel()
	next := make(map[uint32]uint64)
	n := 0
	for rec, err := range slow.All(ctx) {
		if err != nil {
			t.Fatalf("the slow reader, after %d records: %v", n, err)
		}
		if rec.Offset != next[rec.Partition] {
			t.Fatalf("the slow reader: partition %d: got offset %d, want %d", rec.Partition, rec.Offset, next[rec.Partition])
		}
		next[rec.Partition]++
		if n++; n == seen {
			break
		}
	}
	if err := errors.Join(slow.Close(), ctx.Err()); err != nil {
		t.Error(err)
	}
	j.MustCheck(t, s.Address())
	noFailures(t, j)
}
