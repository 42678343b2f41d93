package client

import (
	"errors"
	"fmt"
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
)

// failAt processes records until the one with a value, and fails there in the given way.
func failAt(t *testing.T, c *Consumer, how, value string) (failed Record) {
	defer func() { _ = recover() }()
	work := func(r Record) error {
		if failed = r; string(r.Value) < value {
			return nil
		}
		if how == "panic in Each" || how == "panic in All" {
			panic("the database is away")
		}
		return errors.New("the database is away")
	}
	if how == "error in Each" || how == "panic in Each" {
		_ = c.Each(t.Context(), work)
		return failed
	}
	for r, err := range c.All(t.Context()) {
		if err != nil || work(r) != nil {
			break
		}
	}
	return failed
}

// commits expects that a call commits exactly this range, as the first commit of the session.
func (p *peer) commits(corr uint32, want string, call func() error) {
	p.t.Helper()
	done := async(func() (bool, error) { return true, call() })
	p.wantConsumed(want)
	p.settle(corr, 1)
	if err := (<-done).err; err != nil {
		p.t.Fatal(err)
	}
}

func TestFailedRecordIsRedelivered(t *testing.T) {
	for _, how := range []string{"error in Each", "panic in Each", "panic in All", "break"} {
		for _, opts := range [][]ConsumerOption{nil, {ManualCommit()}} {
			t.Run(fmt.Sprintf("%s, manual %t", how, opts != nil), func(t *testing.T) {
				_, c, p, corr := consumer(t, opts...)
				p.send(recordsFrame(corr, 0, 0, 2, newBatch("a", "b")))
				p.send(recordsFrame(corr, 0, 2, 5, newBatch("c", "d", "e")))
				failAt(t, c, how, "b")
				failAt(t, c, how, "b")
				want := "bc"
				if how != "break" {
					p.commits(corr, "0/0+1", func() error { return c.CommitAll(t.Context()) })
				} else if opts != nil { // it only ends a batch
					want = "de"
				}
				if got, _ := readValues(t, c, 2); got != want {
					t.Errorf("got %s, want %s", got, want)
				}
			})
		}
	}
}

func TestFailedRecordIsRedeliveredAfterReconnect(t *testing.T) {
	for _, rejoinsFirst := range []bool{false, true} {
		n, c, p, corr := consumer(t)
		p.send(recordsFrame(corr, 0, 0, 1, newBatch("a")))
		failAt(t, c, "error in Each", "a")
		p.hangUp()
		p = n.accept("a:1")
		corr, _ = p.consume()
		until := func(what string, ok func() bool) {
			eventually(t, what, func() bool { c.m.mu.Lock(); defer c.m.mu.Unlock(); return ok() })
		}
		rejoin := func() {
			p.grant(corr, 0)
			p.send(recordsFrame(corr, 0, 0, 1, newBatch("a")))
			p.send(recordsFrame(corr, 0, 1, 2, newBatch("b")))
		}
		if rejoinsFirst {
			rejoin()
			until("records arrive", func() bool { return len(c.m.queue) > 0 })
		}
		records, goOn := follow(t, c)
		if !rejoinsFirst {
			until("the iteration waits", func() bool { return c.part == nil })
			rejoin()
		}
		want(t, records, "0/0=a")
		goOn <- true
		want(t, records, "0/1=b")
	}
}

func TestCloseLeavesFailedRecord(t *testing.T) {
	_, c, p, corr := consumer(t)
	p.send(recordsFrame(corr, 0, 0, 2, newBatch("a", "b")))
	failAt(t, c, "error in Each", "a")
	failAt(t, c, "panic in Each", "a")
	go c.Close()
	p.await(wire.OpUnsub) // fails at a commit
	if err := c.Each(t.Context(), func(Record) error { return errors.New("a record") }); !errors.Is(err, ErrSubscriptionClosed) {
		t.Errorf("Each after Close: %v", err)
	}
}

func TestCommitSkipsFailedRecord(t *testing.T) {
	_, c, p, corr := consumer(t)
	p.send(recordsFrame(corr, 0, 0, 2, newBatch("a", "b")))
	failed := failAt(t, c, "error in Each", "a")
	p.commits(corr, "0/0+1", func() error { return c.CommitRecords(t.Context(), []Record{failed}) })
	if got, _ := readValues(t, c, 1); got != "b" {
		t.Errorf("got %s", got)
	}
}

func TestCommitOfNoRecords(t *testing.T) {
	_, c, p, corr := consumer(t, ManualCommit())
	p.send(recordsFrame(corr, 0, 0, 3, newBatch("a", "b", "c")))
	readValues(t, c, 2)
	ctx := t.Context()
	p.commits(corr, "0/0+3", func() error {
		err := errors.Join(c.CommitRecords(ctx, nil), c.CommitRecords(ctx, []Record{}))
		failAt(t, c, "break", "c")
		return errors.Join(err, c.CommitAll(ctx))
	})
}

func TestFailedForwardIsRedelivered(t *testing.T) {
	for _, opts := range [][]ConsumerOption{nil, {ManualCommit()}} {
		_, c, p, corr := consumer(t, opts...)
		p.send(recordsFrame(corr, 0, 0, 3, newBatch("a", "b", "c")))
		for r, err := range c.All(t.Context()) {
			if err != nil || r.Offset == 1 && c.Forward(t.Context(), r, Message{Subject: "no subject"}) != nil {
				break
			}
		}
		p.commits(corr, "0/0+1", func() error { return c.CommitAll(t.Context()) })
		if got, _ := readValues(t, c, 1); got != "b" {
			t.Errorf("manual %t: got %s, want b", opts != nil, got)
		}
	}
}

func TestSubscriptionEachRetriesFailedRecord(t *testing.T) {
	for _, opts := range [][]SubscribeOption{nil, {LentRecords()}} {
		_, s, p, corr := subscription(t, opts...)
		p.send(recordsFrame(corr, 0, 0, 2, newBatch("a", "b")))
		p.send(recordsFrame(corr, 0, 2, 8, newBatch("c", "d", "e", "f", "g", "h")))
		got := ""
		failFrom := func(value string) {
			_ = s.Each(t.Context(), func(r Record) error {
				if got += string(r.Value); string(r.Value) < value {
					return nil
				}
				return errors.New("the database is away")
			})
		}
		failFrom("b")
		failFrom("b")
		failFrom("c")
		read(t, s, 1) // All continues with d
		failFrom("e")
		if got != "abbbce" {
			t.Errorf("got %s, want abbbce", got)
		}
	}
}
