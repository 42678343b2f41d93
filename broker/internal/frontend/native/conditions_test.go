package native_test

import (
	"testing"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/proto/wire"
)

// Ids work for each kind of batch, and for whoever publishes. After a restart the node still knows them.
func TestIDs(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := StartNode(t, dir)
	p := ConnectConditional(t, n)
	st := p.StreamOf("a.b")
	corr, _ := p.Open(st, Idempotent)
	p.PublishIf(corr, Batch(t, 0, Message{Subject: "a.b", Key: "", Value: "0"}, Message{Subject: "a.c", Key: "", Value: "1"}), wire.Conditions{}, "mixed", "")
	p.PublishIf(corr, Encode(t, 2, true, Values("a.b", 100, "the same words %d")...), wire.Conditions{}, append(make([]string, 99), "compressed")...)
	p.Acks(corr, 0, 102)

	p.PublishIf(corr, Batch(t, 102, Values("a.b", 3, "%d")...), wire.Conditions{}, "new", "compressed", "mixed")
	p.RecvDuplicates(102, wire.Duplicate{Index: 1, Offset: 101}, wire.Duplicate{Index: 2, Offset: 0})
	p.PublishIf(corr, Batch(t, 104, Values("a.b", 1, "%d")...), wire.Conditions{Skipped: 2}, "new")
	p.Acks(corr, 104, 105)
	p.PublishIf(corr, Batch(t, 105, Values("a.b", 2, "%d")...), wire.Conditions{}, "twice", "twice")
	p.RecvError(wire.CodeBadBatch)
	// Each subject has its own ids.
	p.PublishIf(corr, Batch(t, 105, Message{Subject: "a.c", Key: "", Value: "0"}, Message{Subject: "a.b", Key: "", Value: "1"}), wire.Conditions{}, "other", "other")
	p.Acks(corr, 105, 107)
	p.PublishIf(corr, Encode(t, 107, true, Message{Subject: "a.d", Key: "", Value: "0"}, Message{Subject: "a.c", Key: "", Value: "1"}), wire.Conditions{}, "other", "other")
	p.RecvDuplicates(107, wire.Duplicate{Index: 1, Offset: 103})
	StopNode(t, n)

	n = StartNode(t, dir)
	p = ConnectConditional(t, n)
	corr, _ = p.Open(st, wire.Open{})
	p.PublishIf(corr, Batch(t, 0, Values("a.b", 1, "%d")...), wire.Conditions{}, "new")
	p.RecvDuplicates(0, wire.Duplicate{Index: 0, Offset: 102})
}

// Of the producers that expect the same offset, exactly one succeeds.
func TestExpectedOffset(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	first, second := ConnectConditional(t, n), ConnectConditional(t, n)
	st := first.StreamOf("a")
	peers := []*WireClient{first, second}
	var corrs [2]uint32
	for i, p := range peers {
		corrs[i], _ = p.Open(st, Idempotent)
	}
	var sequences [2]uint64
	for offset := range uint64(50) {
		won := 0
		send := func(i int) {
			peers[i].PublishIf(corrs[i], Batch(t, sequences[i], Values("a", 1, "%d")...), wire.Conditions{AtOffset: true, Offset: offset})
		}
		send(0)
		send(1)
		for i, p := range peers {
			for again := true; again; {
				f, err := p.Read()
				var e wire.Error
				switch {
				case err != nil:
					t.Fatal(err)
				case f.Op == wire.OpAck:
					won++
					sequences[i]++
					again = false
				case e.Decode(f.Body) == nil && e.Code == wire.CodeUndecided && e.Retriable():
					send(i)
				case e.Code != wire.CodeWrongOffset || e.Value != offset+1:
					t.Fatalf("%s: %v", f.Op, &e)
				default:
					again = false
				}
			}
		}
		if won != 1 {
			t.Fatalf("%d producers got offset %d", won, offset)
		}
	}
}

// The key of a record is its key or its subject. A batch that is sent again gets the same answer, whatever has happened to the key since.
func TestConditionsOnKeys(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := StartNode(t, dir)
	p := ConnectConditional(t, n)
	st := p.Create(wire.CreateStream{Name: "users", KeepLatest: 1})
	corr, opened := p.Open(st, Idempotent)
	record := func(sequence uint64, subject, key string) []byte {
		return Batch(t, sequence, Message{Subject: subject, Key: key, Value: "v"})
	}
	stored := func(want, got uint64, e *wire.Error) {
		t.Helper()
		if e != nil || got != want {
			t.Fatalf("offset %d, %v; want offset %d", got, e, want)
		}
	}
	changed := func(value uint64, e *wire.Error) {
		t.Helper()
		if e == nil || e.Code != wire.CodeKeyChanged || e.Value != value || e.Bits != wire.ErrorOneBatch {
			t.Fatalf("%+v, want a newest record before offset %d", e, value)
		}
	}
	first := record(0, "users", "a")
	at, e := p.PublishIfKey(corr, first, 0, wire.KeyFree, 0)
	stored(0, at, e)
	at, e = p.PublishIfKey(corr, record(1, "users", "users.a"), 1, wire.KeyFree, 0)
	stored(1, at, e)
	at, e = p.PublishIfKey(corr, record(2, "users.a", ""), 2, wire.KeyFree, 0) // the subject is not the same as a key of that name
	stored(2, at, e)
	_, e = p.PublishIfKey(corr, record(3, "users.a", ""), 3, wire.KeyFree, 0)
	changed(3, e)
	_, e = p.PublishIfKey(corr, record(3, "users", "a"), 3, wire.KeyAt, 2)
	changed(1, e)
	_, e = p.PublishIfKey(corr, record(3, "users", "b"), 3, wire.KeyAt, 0)
	changed(0, e)
	at, e = p.PublishIfKey(corr, record(3, "users", "a"), 3, wire.KeyAt, 0)
	stored(3, at, e)
	at, e = p.PublishIfKey(corr, first, 0, wire.KeyFree, 0) // its answer was lost
	stored(0, at, e)
	StopNode(t, n)

	n = StartNode(t, dir)
	p = ConnectConditional(t, n)
	corr, _ = p.Open(st, wire.Open{Idempotent: true, Producer: opened.Producer})
	at, e = p.PublishIfKey(corr, first, 0, wire.KeyFree, 0)
	stored(0, at, e)
	_, e = p.PublishIfKey(corr, record(4, "users.a", ""), 4, wire.KeyFree, 0)
	changed(3, e)
	at, e = p.PublishIfKey(corr, record(4, "users.a", ""), 4, wire.KeyAt, 2)
	stored(4, at, e)

	all := p.Create(wire.CreateStream{Name: "all"})
	corr, _ = p.Open(all, Idempotent)
	if _, e := p.PublishIfKey(corr, record(0, "all", "a"), 0, wire.KeyFree, 0); e == nil || e.Code != wire.CodeUnsupported || e.Bits != wire.ErrorOneBatch {
		t.Fatalf("a stream that keeps all records: %+v", e)
	}
}

// A client that has not announced the feature cannot use it.
func TestConditionsNeedTheFeature(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	corr, _ := p.Open(p.StreamOf("a"), Idempotent)
	p.PublishIf(corr, Batch(t, 0, Message{Subject: "a", Key: "", Value: "v"}), wire.Conditions{}, "x")
	if e := p.RecvError(wire.CodeUnsupported); e.Bits != wire.ErrorEndsCorr {
		t.Fatalf("%+v", e)
	}
}
