package broker

import (
	"slices"
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
)

// connectConditional connects a client that knows conditions.
func connectConditional(t *testing.T, n *Node) *peer {
	t.Helper()
	p := dial(t, n)
	h := hello()
	h.Features = wire.FeatureConditions | wire.FeatureKeys | wire.FeatureLatest
	p.send(h.AppendTo([]byte(wire.Magic), 0))
	var w wire.Welcome
	if err := w.Decode(p.recv(wire.OpWelcome).Body); err != nil || w.Features != h.Features {
		t.Fatalf("%+v, %v", w, err)
	}
	return p
}

// publishIf publishes a batch with conditions. The names become ids; an empty one stands for none.
func (p *peer) publishIf(corr uint32, b []byte, c wire.Conditions, names ...string) {
	p.t.Helper()
	for _, name := range names {
		id := wire.IDOf(name)
		c.IDs = append(c.IDs, id[:]...)
	}
	body := c.AppendTo(slices.Clone(b))
	p.send(wire.Frame{Op: wire.OpPublish, Version: c.Version(), Corr: corr, Body: body}.AppendTo(nil))
}

func (p *peer) recvDuplicates(sequence uint64, want ...wire.Duplicate) {
	p.t.Helper()
	var d wire.Duplicates
	if err := d.Decode(p.recv(wire.OpDups).Body); err != nil || d.Sequence != sequence || !slices.Equal(d.Records, want) || d.Quorum != 1 || d.Voters != 1 {
		p.t.Fatalf("%+v (%v), want %+v of the batch at %d", d, err, want, sequence)
	}
}

// Ids work for each kind of batch, and for whoever publishes. After a restart the node still knows them.
func TestIDs(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := startNode(t, dir)
	p := connectConditional(t, n)
	st := p.streamOf("a.b")
	corr, _ := p.open(st, idempotent)
	p.publishIf(corr, batch(t, 0, message{"a.b", "", "0"}, message{"a.c", "", "1"}), wire.Conditions{}, "mixed", "")
	p.publishIf(corr, encode(t, 2, true, values("a.b", 100, "the same words %d")...), wire.Conditions{}, append(make([]string, 99), "compressed")...)
	p.acks(corr, 0, 102)

	p.publishIf(corr, batch(t, 102, values("a.b", 3, "%d")...), wire.Conditions{}, "new", "compressed", "mixed")
	p.recvDuplicates(102, wire.Duplicate{Index: 1, Offset: 101}, wire.Duplicate{Index: 2, Offset: 0})
	p.publishIf(corr, batch(t, 104, values("a.b", 1, "%d")...), wire.Conditions{Skipped: 2}, "new")
	p.acks(corr, 104, 105)
	p.publishIf(corr, batch(t, 105, values("a.b", 2, "%d")...), wire.Conditions{}, "twice", "twice")
	p.recvError(wire.CodeBadBatch)
	// Each subject has its own ids.
	p.publishIf(corr, batch(t, 105, message{"a.c", "", "0"}, message{"a.b", "", "1"}), wire.Conditions{}, "other", "other")
	p.acks(corr, 105, 107)
	p.publishIf(corr, encode(t, 107, true, message{"a.d", "", "0"}, message{"a.c", "", "1"}), wire.Conditions{}, "other", "other")
	p.recvDuplicates(107, wire.Duplicate{Index: 1, Offset: 103})
	stopNode(t, n)

	n = startNode(t, dir)
	p = connectConditional(t, n)
	corr, _ = p.open(st, wire.Open{})
	p.publishIf(corr, batch(t, 0, values("a.b", 1, "%d")...), wire.Conditions{}, "new")
	p.recvDuplicates(0, wire.Duplicate{Index: 0, Offset: 102})
}

// Of the producers that expect the same offset, exactly one succeeds.
func TestExpectedOffset(t *testing.T) {
	t.Parallel()
	n := startNode(t, t.TempDir())
	first, second := connectConditional(t, n), connectConditional(t, n)
	st := first.streamOf("a")
	peers := []*peer{first, second}
	var corrs [2]uint32
	for i, p := range peers {
		corrs[i], _ = p.open(st, idempotent)
	}
	var sequences [2]uint64
	for offset := range uint64(50) {
		won := 0
		send := func(i int) {
			peers[i].publishIf(corrs[i], batch(t, sequences[i], values("a", 1, "%d")...), wire.Conditions{AtOffset: true, Offset: offset})
		}
		send(0)
		send(1)
		for i, p := range peers {
			for again := true; again; {
				f, err := p.read()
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

// publishIfKey publishes one record with a condition on its key, until the node has decided. It returns the offset, or the refusal.
func (p *peer) publishIfKey(corr uint32, b []byte, sequence uint64, rule wire.KeyCondition, at uint64) (offset uint64, refusal *wire.Error) {
	p.t.Helper()
	for {
		p.publishIf(corr, b, wire.Conditions{Key: rule, Offset: at})
		f, err := p.read()
		if err != nil {
			p.t.Fatal(err)
		}
		if f.Op == wire.OpAck {
			var a wire.Ack
			if err := a.Decode(f.Body); err != nil || a.Sequence != sequence {
				p.t.Fatal(a, err)
			}
			return a.Offset, nil
		}
		refusal = new(wire.Error)
		if err := refusal.Decode(f.Body); err != nil || refusal.Code != wire.CodeUndecided {
			return 0, refusal
		}
	}
}

// The key of a record is its key or its subject. A batch that is sent again gets the same answer, whatever has happened to the key since.
func TestConditionsOnKeys(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := startNode(t, dir)
	p := connectConditional(t, n)
	st := p.create(wire.CreateStream{Name: "users", KeepLatest: 1})
	corr, opened := p.open(st, idempotent)
	record := func(sequence uint64, subject, key string) []byte {
		return batch(t, sequence, message{subject, key, "v"})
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
	at, e := p.publishIfKey(corr, first, 0, wire.KeyFree, 0)
	stored(0, at, e)
	at, e = p.publishIfKey(corr, record(1, "users", "users.a"), 1, wire.KeyFree, 0)
	stored(1, at, e)
	at, e = p.publishIfKey(corr, record(2, "users.a", ""), 2, wire.KeyFree, 0) // the subject is not the same as a key of that name
	stored(2, at, e)
	_, e = p.publishIfKey(corr, record(3, "users.a", ""), 3, wire.KeyFree, 0)
	changed(3, e)
	_, e = p.publishIfKey(corr, record(3, "users", "a"), 3, wire.KeyAt, 2)
	changed(1, e)
	_, e = p.publishIfKey(corr, record(3, "users", "b"), 3, wire.KeyAt, 0)
	changed(0, e)
	at, e = p.publishIfKey(corr, record(3, "users", "a"), 3, wire.KeyAt, 0)
	stored(3, at, e)
	at, e = p.publishIfKey(corr, first, 0, wire.KeyFree, 0) // its answer was lost
	stored(0, at, e)
	stopNode(t, n)

	n = startNode(t, dir)
	p = connectConditional(t, n)
	corr, _ = p.open(st, wire.Open{Idempotent: true, Producer: opened.Producer})
	at, e = p.publishIfKey(corr, first, 0, wire.KeyFree, 0)
	stored(0, at, e)
	_, e = p.publishIfKey(corr, record(4, "users.a", ""), 4, wire.KeyFree, 0)
	changed(3, e)
	at, e = p.publishIfKey(corr, record(4, "users.a", ""), 4, wire.KeyAt, 2)
	stored(4, at, e)

	all := p.create(wire.CreateStream{Name: "all"})
	corr, _ = p.open(all, idempotent)
	if _, e := p.publishIfKey(corr, record(0, "all", "a"), 0, wire.KeyFree, 0); e == nil || e.Code != wire.CodeUnsupported || e.Bits != wire.ErrorOneBatch {
		t.Fatalf("a stream that keeps all records: %+v", e)
	}
}

// A client that has not announced the feature cannot use it.
func TestConditionsNeedTheFeature(t *testing.T) {
	n := startNode(t, t.TempDir())
	p := connect(t, n)
	corr, _ := p.open(p.streamOf("a"), idempotent)
	p.publishIf(corr, batch(t, 0, message{"a", "", "v"}), wire.Conditions{}, "x")
	if e := p.recvError(wire.CodeUnsupported); e.Bits != wire.ErrorEndsCorr {
		t.Fatalf("%+v", e)
	}
}
