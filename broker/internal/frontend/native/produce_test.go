package native_test

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"runtime"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/engine"
	"github.com/tidewire/tidewire/broker/internal/frontend/native"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

func TestPublishAcksInOrder(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	st := p.StreamOf("orders.new")
	if st.Name != "orders" || len(st.Partitions) != 1 || st.Partitions[0].Leader != 1 {
		t.Fatalf("stream %+v", st)
	}
	corr, opened := p.Open(st, Idempotent)
	if opened.Producer == 0 || opened.NextSequence != 0 {
		t.Fatalf("opened %+v", opened)
	}
	var out []byte
	sequence := uint64(0)
	for i := range 200 {
		b := Batch(t, sequence, Values("orders.new", i%7+1, "v%d")...)
		out = wire.AppendPublish(out, corr, b)
		sequence += uint64(i%7 + 1)
	}
	p.Send(out)
	offset := uint64(0)
	for _, a := range p.Acks(corr, 0, sequence) {
		if a.Offset != offset {
			t.Fatalf("ack %+v, want offset %d", a, offset)
		}
		offset += a.Count
	}
}

func TestResendIsAnsweredWithFirstOffset(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	st := p.StreamOf("a")
	corr, opened := p.Open(st, Idempotent)
	first, second := Batch(t, 0, Values("a", 3, "x%d")...), Batch(t, 3, Values("a", 2, "y%d")...)
	p.Send(wire.AppendPublish(wire.AppendPublish(nil, corr, first), corr, second))
	p.Acks(corr, 0, 5)

	// As after a reconnect: the same id and the same bytes.
	q := Connect(t, n)
	again, o := q.Open(st, wire.Open{Idempotent: true, Producer: opened.Producer, Epoch: opened.Epoch})
	if o.NextSequence != 5 {
		t.Errorf("next sequence %d, want 5", o.NextSequence)
	}
	third := Batch(t, 5, Values("a", 1, "z%d")...)
	q.Send(wire.AppendPublish(wire.AppendPublish(wire.AppendPublish(nil, again, first), again, second), again, third))
	acked := make(map[uint64]bool) // ACKs of batches that were stored before may come out of order (docs/protocol.md)
	for len(acked) < 6 {
		f := q.Recv(wire.OpAck)
		var a wire.Ack
		if err := a.Decode(f.Body); err != nil || f.Corr != again || a.Count == 0 || a.Offset != a.Sequence || a.Sequence+a.Count > 6 {
			t.Fatalf("ack %+v on %d (%v), want the offset to be the sequence", a, f.Corr, err)
		}
		for i := range a.Count {
			if acked[a.Sequence+i] {
				t.Errorf("sequence %d acknowledged twice", a.Sequence+i)
			}
			acked[a.Sequence+i] = true
		}
	}
	sub := q.Subscribe(wire.Subscribe{Filter: "a"})
	if got := q.Receive(sub, 6); got[5].Value != "z0" || got[5].Offset != 5 {
		t.Errorf("records %+v", got)
	}
}

// A producer that has lost its state begins again at sequence 0. It gets an error, and no ACK for records that are not its own.
func TestOtherRecordsAreNotTakenForAResend(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	st := p.StreamOf("a")
	corr, opened := p.Open(st, Idempotent)
	p.Send(wire.AppendPublish(nil, corr, Batch(t, 0, Values("a", 3, "old %d")...)))
	p.Acks(corr, 0, 3)

	q := Connect(t, n)
	corr, _ = q.Open(st, wire.Open{Idempotent: true, Producer: opened.Producer})
	q.Send(wire.AppendPublish(nil, corr, Batch(t, 0, Values("a", 3, "new %d")...)))
	if e := q.RecvError(wire.CodeBadSequence); e.Bits != wire.ErrorOneBatch || e.Sequence != 0 || e.Value != 3 {
		t.Errorf("%+v", e)
	}
	q.Send(wire.AppendPublish(nil, corr, Batch(t, 3, Values("a", 1, "next %d")...)))
	q.Acks(corr, 3, 4)
}

// A producer takes over an id with a higher epoch. The one before it is fenced, also when it opens again.
func TestFencedProducerCannotOpen(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	st := p.StreamOf("a")
	_, opened := p.Open(st, Idempotent)
	successor := wire.Open{Idempotent: true, Producer: opened.Producer, Epoch: 1}
	corr, _ := p.Open(st, successor)
	p.Send(wire.AppendPublish(nil, corr, Batch(t, 0, Message{Subject: "a", Key: "", Value: "v"})))
	p.Acks(corr, 0, 1)
	o := wire.Open{Stream: st.ID, MapVersion: st.MapVersion, Idempotent: true, Producer: opened.Producer}
	p.Send(o.AppendTo(nil, p.Next()))
	if e := p.RecvError(wire.CodeProducerFenced); e.Bits != wire.ErrorEndsCorr {
		t.Errorf("%+v", e)
	}
	if _, again := p.Open(st, successor); again.NextSequence != 1 {
		t.Errorf("the successor opens: %+v", again)
	}
}

func TestOneBatchRefused(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	st := p.StreamOf("a.b")
	for name, tc := range map[string]struct {
		batch []byte
		code  wire.Code
	}{
		"checksum": {func() []byte {
			b := Batch(t, 0, Message{Subject: "a.b", Key: "", Value: "v"})
			b[len(b)-1] ^= 1
			return b
		}(), wire.CodeBadChecksum},
		"other stream":   {Batch(t, 0, Message{Subject: "b", Key: "", Value: "v"}), wire.CodeSubjectMismatch},
		"mixed, outside": {Batch(t, 0, Message{Subject: "a.b", Key: "", Value: "v"}, Message{Subject: "c", Key: "", Value: "v"}), wire.CodeSubjectMismatch},
		"poison":         {poison(t), wire.CodeBadBatch},
		"gap":            {Batch(t, 17, Message{Subject: "a.b", Key: "", Value: "v"}), wire.CodeSequenceGap},
	} {
		t.Run(name, func(t *testing.T) {
			corr, _ := p.Open(st, Idempotent)
			p.Send(wire.AppendPublish(nil, corr, tc.batch))
			e := p.RecvError(tc.code)
			if e.Bits&wire.ErrorOneBatch == 0 || e.Bits&(wire.ErrorEndsConnection|wire.ErrorEndsCorr) != 0 {
				t.Errorf("bits %d", e.Bits)
			}
			p.Send(wire.AppendPublish(nil, corr, Batch(t, 0, Message{Subject: "a.b", Key: "", Value: "after " + name})))
			p.Acks(corr, 0, 1)
		})
	}
}

// For a batch of many subjects, the loop compares each of them with each filter of the stream. That is bounded.
func TestManySubjectsTimesFilters(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	var filters []string
	for i := range wire.MaxStreamSubjects - 1 {
		filters = append(filters, fmt.Sprintf("aaaa.b%d", i))
	}
	st := p.Create(wire.CreateStream{Name: "a", Subjects: append(filters, "aaaa.c.*")})
	const most = engine.MostMatches / wire.MaxStreamSubjects
	subjects := func(count int) (out []Message) {
		for i := range count {
			out = append(out, Message{Subject: fmt.Sprintf("aaaa.c.%d", i), Key: "", Value: "v"})
		}
		return out
	}
	corr, _ := p.Open(st, wire.Open{})
	twice := append(subjects(most/2), subjects(most/2)...)
	p.Send(wire.AppendPublish(nil, corr, Batch(t, 0, append(twice, twice...)...))) // a subject that comes again counts once
	p.Acks(corr, 0, 2*most)
	p.Send(wire.AppendPublish(nil, corr, Batch(t, 2*most, subjects(most)...)))
	p.Acks(corr, 2*most, 3*most)
	p.Send(wire.AppendPublish(nil, corr, Batch(t, 3*most, subjects(most+1)...)))
	if e := p.RecvError(wire.CodeLimit); e.Value != most || e.Bits&wire.ErrorOneBatch == 0 {
		t.Errorf("%+v", e)
	}
	p.Send(wire.AppendPublish(nil, corr, Batch(t, 5*most, Message{Subject: "aaaa.c.1", Key: "", Value: "after"})))
	p.Acks(corr, 5*most, 5*most+1)
}

func TestOpenRefused(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	st := p.StreamOf("a")
	for name, tc := range map[string]struct {
		open wire.Open
		code wire.Code
	}{
		"no stream":    {wire.Open{Stream: 99, MapVersion: 1}, wire.CodeUnknownStream},
		"no partition": {wire.Open{Stream: st.ID, Partition: 5, MapVersion: st.MapVersion}, wire.CodeUnknownPart},
		"stale map":    {wire.Open{Stream: st.ID, MapVersion: st.MapVersion + 7}, wire.CodeStaleMap},
		"not minted":   {wire.Open{Stream: st.ID, MapVersion: st.MapVersion, Idempotent: true, Producer: 1 << 40}, wire.CodeProducerExpired},
	} {
		t.Run(name, func(t *testing.T) {
			p.Send(tc.open.AppendTo(nil, p.Next()))
			if e := p.RecvError(tc.code); e.Bits&wire.ErrorEndsCorr == 0 {
				t.Errorf("bits %d", e.Bits)
			}
		})
	}
}

func TestBytesInFlightAreBounded(t *testing.T) {
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.InFlightBytes = wire.MaxBatch })
	p := Connect(t, n)
	st := p.StreamOf("a")
	corr, _ := p.Open(st, wire.Open{})
	big := make([]byte, 700<<10)
	var out []byte
	for i := range uint64(3) {
		out = wire.AppendPublish(out, corr, Batch(t, i, Message{Subject: "a", Key: "", Value: string(big)}))
	}
	p.Send(out)
	acked, refused := uint64(0), 0
	for acked+uint64(refused) < 3 {
		f, err := p.Read()
		if err != nil {
			t.Fatal(err)
		}
		switch f.Op {
		case wire.OpAck:
			var a wire.Ack
			_ = a.Decode(f.Body)
			acked += a.Count
		case wire.OpError:
			var e wire.Error
			_ = e.Decode(f.Body)
			if e.Code != wire.CodeInFlight || !e.Retriable() {
				t.Fatalf("%v", &e)
			}
			refused++
		}
	}
	if acked == 0 {
		t.Error("nothing was acknowledged")
	}
}

func TestClose(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	corr, _ := p.Open(p.StreamOf("a"), Idempotent)
	p.Send(wire.AppendEmpty(wire.AppendPublish(nil, corr, Batch(t, 0, Values("a", 4, "%d")...)), wire.OpClose, corr))
	p.Acks(corr, 0, 4)
	if f := p.Recv(wire.OpOK); f.Corr != corr {
		t.Errorf("OK on %d", f.Corr)
	}
	p.Send(wire.AppendPublish(nil, corr, Batch(t, 4, Message{Subject: "a", Key: "", Value: "late"})))
	p.RecvError(wire.CodeState)
}

// Records were acknowledged, and the ACK is not written yet when CLOSE is served. It comes before the OK.
func TestCloseBehindGatheredAcks(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	corr, _ := p.Open(p.StreamOf("a"), Idempotent)
	served := make(chan struct{})
	for _, l := range n.Server.Loops() {
		l.Post(func() {
			for s := range l.Sessions() {
				if producer, ok := s.Conversations()[corr].(*native.Producer); ok {
					pub := producer.Publication(raft.Pending{Count: 4, Quorum: 1, Voters: 1})
					*producer.Waiting()++
					producer.Done(pub) // as the mailbox does before it calls functions that have yielded
					producer.Close()
					close(served)
				}
			}
		})
	}
	<-served
	p.Acks(corr, 0, 4)
	p.Recv(wire.OpOK)
}

// After its stream was deleted, a producer keeps nothing of the partition, however long it stays open.
func TestDeletedPartitionsAreLetGo(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	st := p.Create(wire.CreateStream{Name: "a"})
	corr, _ := p.Open(st, wire.Open{})
	p.Send(wire.AppendPublish(nil, corr, Batch(t, 0, Values("a", 4, "%d")...)))
	p.Acks(corr, 0, 4)
	collected := make(chan struct{})
	part, err := n.Replicas.Find(st.ID, 0)
	if err != nil {
		t.Fatal(err)
	}
	runtime.AddCleanup(part.Raft, func(c chan struct{}) { close(c) }, collected)
	p.Send((&wire.DeleteStream{Name: "a", Purge: true}).AppendTo(nil, p.Next()))
	p.Recv(wire.OpOK)
	Eventually(t, "nothing refers to the partition", func() bool {
		runtime.GC()
		select {
		case <-collected:
			return true
		default:
			return false
		}
	})
	p.Send(wire.AppendPublish(nil, corr, Batch(t, 4, Message{Subject: "a", Key: "", Value: "late"})))
	p.RecvError(wire.CodeUnknownStream)
	p.Send(wire.AppendEmpty(nil, wire.OpClose, corr))
	p.Recv(wire.OpOK)
}

func TestRestartKeepsEverything(t *testing.T) {
	dir := t.TempDir()
	n := StartNode(t, dir)
	p := Connect(t, n)
	st := p.StreamOf("a")
	corr, opened := p.Open(st, Idempotent)
	p.Send(wire.AppendPublish(nil, corr, Batch(t, 0, Values("a", 10, "v%d")...)))
	p.Acks(corr, 0, 10)
	cluster := n.Identity.Cluster
	StopNode(t, n)

	n = StartNode(t, dir)
	if n.Identity.Cluster != cluster {
		t.Error("another cluster id after a restart")
	}
	p = Connect(t, n)
	corr, o := p.Open(st, wire.Open{Idempotent: true, Producer: opened.Producer, Epoch: opened.Epoch})
	if o.NextSequence != 10 {
		t.Errorf("next sequence %d, want 10", o.NextSequence)
	}
	_, fresh := p.Open(st, Idempotent)
	if fresh.Producer == opened.Producer {
		t.Error("a producer id was minted twice")
	}
	p.Send(wire.AppendPublish(nil, corr, Batch(t, 10, Message{Subject: "a", Key: "", Value: "v10"})))
	if a := p.Acks(corr, 10, 11); a[0].Offset != 10 {
		t.Errorf("ack %+v", a)
	}
	if got := p.Receive(p.Subscribe(wire.Subscribe{Filter: "a"}), 11); got[10].Value != "v10" {
		t.Errorf("records %+v", got)
	}
}

// poison is a zstd batch with a good checksum. Its header has another count than its records.
func poison(t *testing.T) []byte {
	t.Helper()
	var b wire.Builder
	b.Reset(nil, wire.MaxBatch)
	for range 100 {
		if err := b.Append("a.b", nil, []byte("the same again and again"), nil, 0); err != nil {
			t.Fatal(err)
		}
	}
	out := b.Finish(0, true)
	if h, err := wire.ParseBatch(out); err != nil || !h.Compressed() {
		t.Fatal("not compressed", err)
	}
	out[10]++ // Count
	return withChecksum(out)
}

// withChecksum corrects the checksum of a batch that a test has changed.
func withChecksum(batch []byte) []byte {
	binary.LittleEndian.PutUint32(batch[4:], crc32.Checksum(batch[8:], crc32.MakeTable(crc32.Castagnoli)))
	return batch
}
