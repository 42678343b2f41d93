package client

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// await waits for a frame. It skips CREDIT, and requests with which a member looks for new partitions.
func (p *peer) await(op wire.Op) wire.Frame {
	p.t.Helper()
	for {
		select {
		case f := <-p.in:
			switch {
			case f.Op == op:
				return f
			case f.Op != wire.OpMetadata && f.Op != wire.OpCredit:
				p.t.Fatalf("got %s, want %s", f.Op, op)
			}
		case <-time.After(time.Minute):
			p.t.Fatalf("no %s arrives", op)
		}
	}
}

func (p *peer) consume() (corr uint32, q wire.Consume) {
	p.t.Helper()
	f := p.await(wire.OpConsume)
	if err := q.DecodeVersion(f.Body, f.Version); err != nil {
		p.t.Fatal(err)
	}
	p.send(wire.AppendEmpty(nil, wire.OpOK, f.Corr))
	p.send((&wire.Stored{Config: q.Config, ID: 1, Revision: 1}).AppendTo(nil, f.Corr))
	return f.Corr, q
}

func (p *peer) grant(corr uint32, offset uint64) {
	p.send(wire.Ownership{Change: wire.OwnershipGranted, Offset: offset}.AppendTo(nil, corr))
}

// consumed waits for a CONSUMED and returns it as text.
func (p *peer) consumed() string {
	p.t.Helper()
	f := p.await(wire.OpConsumed)
	var c wire.Consumed
	if err := c.DecodeVersion(f.Body, f.Version); err != nil {
		p.t.Fatal(err)
	}
	out := fmt.Sprintf("%d/%d+%d", c.Partition, c.Offset, c.Count)
	if c.Outcome != wire.OutcomeDone {
		out += fmt.Sprintf(" outcome %d", c.Outcome)
	}
	if c.Delay != 0 {
		out += " " + c.Delay.String()
	}
	if c.Reason != "" {
		out += " " + c.Reason
	}
	return out
}

func (p *peer) wantConsumed(want ...string) {
	p.t.Helper()
	for _, w := range want {
		if got := p.consumed(); got != w {
			p.t.Fatalf("CONSUMED %s, want %s", got, w)
		}
	}
}

func (p *peer) settle(corr uint32, count uint64) {
	p.send(wire.Settled{Count: count}.AppendTo(nil, corr))
}

// consumer returns a member of billing that has partition 0 from offset 0 on.
func consumer(t *testing.T, opts ...ConsumerOption) (*network, *Consumer, *peer, uint32) {
	t.Helper()
	n := newNetwork(t, "a:1")
	c := n.connect("a:1")
	p := n.accept("a:1")
	r := async(func() (*Consumer, error) { return c.Consumer(t.Context(), "billing", "orders.>", opts...) })
	p.metadata(orders(1))
	corr, q := p.consume()
	if q.Consumer != "billing" || q.Stream != 7 || q.Config.Kind != wire.KindPositions || fmt.Sprint(q.Config.Filters) != "[orders.>]" || q.Credit == 0 {
		t.Errorf("CONSUME %+v", q)
	}
	p.grant(corr, 0)
	got := wait(t, r)
	if got.err != nil {
		t.Fatal(got.err)
	}
	return n, got.value, p, corr
}

// follow iterates in the background. Each value that it receives lets it go on to the next record.
func follow(t *testing.T, c *Consumer) (records <-chan string, goOn chan<- bool) {
	out, next := make(chan string), make(chan bool)
	ctx := t.Context()
	go func() {
		defer close(out)
		for r, err := range c.All(ctx) {
			text := fmt.Sprintf("%d/%d=%s", r.Partition, r.Offset, r.Value)
			if err != nil {
				text = err.Error()
			}
			select {
			case out <- text:
			case <-ctx.Done():
				return
			}
			select {
			case more := <-next:
				if !more {
					return
				}
			case <-ctx.Done():
				return
			}
		}
	}()
	return out, next
}

func want[T comparable](t *testing.T, ch <-chan T, want T) {
	t.Helper()
	if got := wait(t, ch); got != want {
		t.Fatalf("got %v, want %v", got, want)
	}
}

// The client commits a record when the program asks for the next one. Close commits the rest and leaves.
func TestConsumerCommits(t *testing.T) {
	_, c, p, corr := consumer(t)
	p.send(recordsFrame(corr, 0, 0, 5, newBatch("a", "b", "c"))) // the filter left out the last two
	records, goOn := follow(t, c)
	want(t, records, "0/0=a")
	goOn <- true
	want(t, records, "0/1=b")
	p.wantConsumed("0/0+1")
	goOn <- true
	want(t, records, "0/2=c")
	p.wantConsumed("0/1+1")
	p.settle(corr, 2)
	goOn <- true
	p.wantConsumed("0/2+3")
	c.m.c.cfg.closeTimeout = time.Minute
	closed := async(func() (bool, error) { return true, c.Close() })
	p.settle(corr, 3)
	p.await(wire.OpUnsub)
	if err := wait(t, closed).err; err != nil {
		t.Error(err)
	}
	want(t, records, ErrSubscriptionClosed.Error())
}

// GOAWAY crosses the CONSUME of a member that joins again. The member waits for the refusal, and so keeps its place.
func TestRejoinCrossesGoaway(t *testing.T) {
	n, c, p, corr := consumer(t, ManualCommit())
	p.send(recordsFrame(corr, 0, 0, 1, newBatch("a")))
	records, goOn := follow(t, c)
	want(t, records, "0/0=a")
	goOn <- false
	want(t, records, "")
	p.fail(corr, wire.Error{Code: wire.CodeNotLeader, Bits: wire.ErrorRetriable | wire.ErrorEndsCorr, Leader: "a:1"})
	corr = p.await(wire.OpConsume).Corr
	p.send(append((&wire.Goaway{Code: wire.CodeShutdown, Drain: time.Minute}).AppendTo(nil, 0), wire.Ping{}.AppendTo(nil, wire.OpPing, 9)...))
	p.await(wire.OpPong) // the connection is still open
	p.fail(corr, wire.Error{Code: wire.CodeShutdown, Bits: wire.ErrorRetriable | wire.ErrorEndsCorr, Leader: "a:1"})
	<-p.gone
	p = n.accept("a:1")
	corr, _ = p.consume()
	p.grant(corr, 0)
	p.commits(corr, "0/0+1", func() error { return c.CommitAll(t.Context()) })
}

// A program that hangs leaves, without committing the record that it works on.
func TestRecordTimeout(t *testing.T) {
	_, c, p, corr := consumer(t, RecordTimeout(time.Millisecond))
	p.send(recordsFrame(corr, 0, 0, 2, newBatch("a", "b")))
	records, goOn := follow(t, c)
	want(t, records, "0/0=a")
	p.await(wire.OpUnsub)
	goOn <- true
	if err := wait(t, records); !strings.Contains(err, "has worked on a record for 1ms") {
		t.Errorf("after the program went on: %s", err)
	}
	if err := c.CommitAll(t.Context()); !errors.Is(err, ErrNotHeld) {
		t.Errorf("its commit: %v", err)
	}
}

// A program that leaves the loop has not finished its last record, unless it says so.
func TestConsumerLeavesLoop(t *testing.T) {
	for _, commit := range []bool{false, true} {
		_, c, p, corr := consumer(t)
		p.send(recordsFrame(corr, 0, 0, 3, newBatch("a", "b", "c")))
		records, goOn := follow(t, c)
		want(t, records, "0/0=a")
		goOn <- true
		want(t, records, "0/1=b")
		goOn <- false
		<-records // it has left
		c.m.c.cfg.closeTimeout = time.Minute
		go func() {
			if commit {
				c.CommitAll(t.Context())
			}
			c.Close()
		}()
		for n, at := uint64(1), 0; at < map[bool]int{false: 1, true: 2}[commit]; n++ {
			var offset, count int
			fmt.Sscanf(p.consumed(), "0/%d+%d", &offset, &count)
			at = offset + count
			p.settle(corr, n)
		}
		p.await(wire.OpUnsub)
	}
}

// After a lost connection, the program gets no record twice if no other member has had the partition.
func TestConsumerResumes(t *testing.T) {
	n, c, p, corr := consumer(t)
	p.send(recordsFrame(corr, 0, 0, 3, newBatch("a", "b", "c")))
	records, goOn := follow(t, c)
	want(t, records, "0/0=a")
	goOn <- true
	want(t, records, "0/1=b")
	p.hangUp() // the first commit is lost, if there was one
	p = n.accept("a:1")
	corr, _ = p.consume()
	p.grant(corr, 0)
	p.wantConsumed("0/0+1")
	p.settle(corr, 1)
	goOn <- true
	p.send(recordsFrame(corr, 0, 0, 1, newBatch("a")))
	p.send(recordsFrame(corr, 0, 1, 4, newBatch("b", "c", "d")))
	want(t, records, "0/2=c")
	p.wantConsumed("0/1+1")
	goOn <- true
	want(t, records, "0/3=d")
}

// readValues returns the values of the next n records.
func readValues(t *testing.T, c *Consumer, n int) (values string, last Record) {
	t.Helper()
	for r, err := range c.All(t.Context()) {
		if err != nil {
			t.Fatal(err)
		}
		if values, last = values+string(r.Value), r; len(values) == n {
			break
		}
	}
	return values, last
}

// A commit stores the position after a lost connection, although the program reads nothing meanwhile.
func TestCommitAfterReconnect(t *testing.T) {
	n, c, p, corr := consumer(t, ManualCommit())
	p.send(recordsFrame(corr, 0, 0, 3, newBatch("a", "b", "c")))
	_, last := readValues(t, c, 2)
	p.hangUp()
	committed := async(func() (bool, error) { return true, c.CommitRecords(t.Context(), []Record{last}) })
	p = n.accept("a:1")
	corr, _ = p.consume()
	p.grant(corr, 0)
	p.wantConsumed("0/0+2")
	p.settle(corr, 1)
	if err := wait(t, committed).err; err != nil {
		t.Error(err)
	}
}

// If another member may have repeated older records, the program gets the later ones again, and CommitRecords says so at once.
func TestConsumerRepeatsAllLaterRecords(t *testing.T) {
	for _, why := range []string{"the node says so", "the answer is lost"} {
		t.Run(why, func(t *testing.T) {
			n, c, p, corr := consumer(t, ManualCommit())
			p.send(recordsFrame(corr, 0, 0, 3, newBatch("a", "b", "c")))
			_, last := readValues(t, c, 3)
			p.hangUp()
			p = n.accept("a:1")
			if why == "the answer is lost" {
				p.await(wire.OpConsume)
				p.hangUp()
				p = n.accept("a:1")
			}
			if corr, _ = p.consume(); why == "the node says so" {
				p.send(wire.Ownership{Change: wire.OwnershipLost}.AppendTo(nil, corr))
			}
			if err := c.CommitRecords(t.Context(), []Record{last}); !errors.Is(err, ErrNotHeld) {
				t.Errorf("CommitRecords: %v", err)
			}
			p.grant(corr, 1)
			p.send(recordsFrame(corr, 0, 1, 4, newBatch("b", "c", "d")))
			got, again := readValues(t, c, 3)
			if got != "bcd" {
				t.Errorf("got %s", got)
			}
			// The first copy of c does not finish the second one of b.
			committed := async(func() (bool, error) {
				if err := c.CommitRecords(t.Context(), []Record{last}); !errors.Is(err, ErrNotHeld) {
					t.Errorf("CommitRecords of the first copy: %v", err)
				}
				return true, c.CommitRecords(t.Context(), []Record{again})
			})
			p.wantConsumed("0/1+3")
			p.settle(corr, 1)
			wait(t, committed)
		})
	}
}

// With ManualCommit, the position also passes the records that the filter has left out after the last committed one.
func TestManualCommitPassesFilteredRecords(t *testing.T) {
	_, c, p, corr := consumer(t, ManualCommit())
	p.send(recordsFrame(corr, 0, 0, 9, newBatch("a")))
	records, goOn := follow(t, c)
	want(t, records, "0/0=a")
	committed := async(func() (bool, error) { return true, c.CommitAll(t.Context()) })
	p.wantConsumed("0/0+1")
	p.settle(corr, 1)
	wait(t, committed)
	goOn <- true
	p.wantConsumed("0/1+8")
}

// A partition goes to another member when the program has finished the record that it works on.
func TestConsumerReturnsPartition(t *testing.T) {
	_, c, p, corr := consumer(t)
	p.send(recordsFrame(corr, 0, 0, 3, newBatch("a", "b", "c")))
	records, goOn := follow(t, c)
	want(t, records, "0/0=a")
	recall := wire.Ownership{Change: wire.OwnershipRecalled}.AppendTo(nil, corr)
	p.send(recall)
	eventually(t, "the frame is void", c.skipFrame.Load)
	goOn <- true
	p.wantConsumed("0/0+1")
	p.await(wire.OpOwner)
	p.settle(corr, 1)

	p.grant(corr, 2) // the other member has done one more
	p.send(recordsFrame(corr, 0, 2, 3, newBatch("c")))
	want(t, records, "0/2=c")
	goOn <- true
	p.wantConsumed("0/2+1")
	p.send(recall) // the program waits, so the partition returns at once
	p.await(wire.OpOwner)
}

// An operator moves the consumer back while the program works on a record. What it has done since does not count.
func TestConsumerSeeks(t *testing.T) {
	_, c, p, corr := consumer(t)
	p.send(recordsFrame(corr, 0, 0, 3, newBatch("a", "b", "c")))
	records, goOn := follow(t, c)
	want(t, records, "0/0=a")
	goOn <- true
	want(t, records, "0/1=b")
	p.wantConsumed("0/0+1")
	p.settle(corr, 1)
	p.fail(corr, wire.Error{Code: wire.CodeFenced, Bits: wire.ErrorRetriable | wire.ErrorEndsCorr})
	corr, _ = p.consume()
	p.grant(corr, 0)
	p.send(recordsFrame(corr, 0, 0, 1, newBatch("a")))
	goOn <- true
	want(t, records, "0/0=a")
}

func TestManualCommit(t *testing.T) {
	_, c, p, corr := consumer(t, ManualCommit())
	p.send(recordsFrame(corr, 0, 0, 3, newBatch("a", "b", "c")))
	var first Record
	for r, err := range c.All(t.Context()) {
		if err != nil {
			t.Fatal(err)
		}
		if r.Offset == 0 {
			first = r
		}
		if r.Offset == 1 {
			break
		}
	}
	if err := c.CommitRecords(t.Context(), []Record{{streamID: 7, Offset: 2}}); !errors.Is(err, ErrNotHeld) {
		t.Errorf("commit of a record that was not read: %v", err)
	}
	r := async(func() (bool, error) { return true, c.CommitRecords(t.Context(), []Record{first}) })
	p.wantConsumed("0/0+1")
	p.settle(corr, 1)
	if err := wait(t, r).err; err != nil {
		t.Error(err)
	}
	r = async(func() (bool, error) { return true, c.CommitAll(t.Context()) })
	p.wantConsumed("0/1+1")
	p.fail(corr, wire.Error{Code: wire.CodeFenced, Bits: wire.ErrorRetriable | wire.ErrorEndsCorr})
	if err := wait(t, r).err; !errors.Is(err, ErrNotHeld) {
		t.Errorf("commit after the place was lost: %v", err)
	}
}

// A member joins at the leader of each partition, also of those that are created later.
func TestConsumerFindsLeaders(t *testing.T) {
	n := newNetwork(t, "a:1", "b:1")
	c := n.connect("a:1")
	a := n.accept("a:1")
	r := async(func() (*Consumer, error) { return c.Consumer(t.Context(), "billing", "orders.>", FromNext()) })
	two := orders(2)
	two.Partitions[1].Leader = 2
	a.metadata(two)
	if _, q := a.consume(); q.Partition != 0 || q.Start.From != wire.FromNext {
		t.Errorf("CONSUME %+v", q)
	}
	b := n.accept("b:1")
	corr, q := b.consume()
	if q.Partition != 1 {
		t.Errorf("CONSUME %+v", q)
	}
	m := wait(t, r).value.m
	found := async(func() (bool, error) {
		top, err := c.metadata(t.Context(), wire.Metadata{Select: wire.SelectFilter, Name: "orders.>"})
		if err == nil {
			m.joinNew(top, wire.Start{From: wire.FromFirst})
		}
		return true, err
	})
	two.Partitions = append(two.Partitions, wire.PartitionInfo{Leader: 1, Epoch: 1})
	two.MapVersion++
	a.send(topologyOf(two).AppendTo(nil, a.await(wire.OpMetadata).Corr, 0))
	if _, q := a.consume(); q.Partition != 2 || q.Start.From != wire.FromFirst {
		t.Errorf("CONSUME %+v", q)
	}
	wait(t, found)

	b.fail(corr, wire.Error{Code: wire.CodeNotLeader, Bits: wire.ErrorRetriable | wire.ErrorEndsCorr, Leader: "a:1"})
	if _, q := a.consume(); q.Partition != 1 {
		t.Errorf("CONSUME %+v", q)
	}
}

func TestConsumerErrors(t *testing.T) {
	n := newNetwork(t, "a:1")
	c := n.connect("a:1")
	p := n.accept("a:1")
	r := async(func() (*Consumer, error) { return c.Consumer(t.Context(), "billing", "orders.>") })
	p.metadata(orders(2))
	f := p.await(wire.OpConsume)
	p.fail(f.Corr, wire.Error{Code: wire.CodeConsumerExists, Bits: wire.ErrorEndsCorr, Message: "billing is a queue"})
	if err := wait(t, r).err; !errors.Is(err, ErrConsumerExists) {
		t.Errorf("a name of a queue: %v", err)
	}
	for name, call := range map[string]func() error{
		"name":     func() error { _, err := c.Consumer(t.Context(), "a b", "orders.>"); return err },
		"filter":   func() error { _, err := c.Consumer(t.Context(), "billing", "orders..x"); return err },
		"session":  func() error { _, err := c.Consumer(t.Context(), "billing", "x", SessionTime(time.Second)); return err },
		"last":     func() error { _, err := c.Consumer(t.Context(), "billing", "x", FromLastN(2)); return err },
		"inflight": func() error { _, err := c.Queue(t.Context(), "billing", "x", MaxInFlight(0)); return err },
	} {
		if call() == nil {
			t.Errorf("%s: no error", name)
		}
	}
}
