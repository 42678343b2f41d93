package client

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
)

func named(id, value string) Message {
	return Message{ID: id, Subject: "orders.new", Value: []byte(value)}
}

// wantTerms checks the conditions of a batch. An empty id stands for none.
func (s sent) wantTerms(t *testing.T, skipped uint64, ids ...string) sent {
	t.Helper()
	var want []byte
	for _, name := range ids {
		id := wire.IDOf(name)
		want = append(want, id[:]...)
	}
	if c := s.conditions; c.Skipped != skipped || !slices.Equal(c.IDs, want) || c.AtOffset {
		t.Fatalf("batch %v has conditions %+v, want %d skipped and ids %q", s.values, c, skipped, ids)
	}
	return s
}

func (p *peer) duplicates(corr uint32, sequence uint64, records ...wire.Duplicate) {
	p.send((&wire.Duplicates{Quorum: 2, Voters: 3, Sequence: sequence, Records: records}).AppendTo(nil, corr))
}

func (p *peer) gap(corr uint32, sequence, next uint64) {
	p.fail(corr, wire.Error{Code: wire.CodeSequenceGap, Bits: wire.ErrorOneBatch | wire.ErrorRetriable, Sequence: sequence, Value: next})
}

func TestIDs(t *testing.T) {
	for name, opts := range map[string][]Option{"": nil, "compressed": {WithCompression()}} {
		t.Run("batches "+name, func(t *testing.T) {
			_, c, p, corr := publishing(t, opts...)
			var o outcomes
			publish := func(m Message) {
				t.Helper()
				if err := c.PublishAsync(t.Context(), m, o.of(string(m.Value))); err != nil {
					t.Fatal(err)
				}
			}
			publish(message("plain"))
			if s := p.publish().want(t, 1, "plain"); s.version != 0 {
				t.Fatal("a batch without ids has another version")
			}
			// These wait together until plain has its answer. They are mixed, and have room for each other's words.
			publish(named("a", "words words words a"))
			publish(message("words words words b"))
			publish(Message{ID: "c", Subject: "orders.paid", Value: []byte("words words words c")})
			publish(named("d", "words words words d"))
			publish(named("c", "again")) // not in the same batch
			publish(message("last"))
			done := flush(t, c)
			p.publish().want(t, 2, "words words words a", "words words words b", "words words words c", "words words words d").wantTerms(t, 0, "a", "", "c", "d")
			p.publish().want(t, 6, "again", "last").wantTerms(t, 0, "c", "")
			p.ack(corr, 1, 1, 41)
			p.duplicates(corr, 2, wire.Duplicate{Index: 0, Offset: 7}, wire.Duplicate{Index: 2, Offset: 9})
			p.gap(corr, 6, 2)
			p.publish().want(t, 4, "words words words b", "words words words d").wantTerms(t, 2, "", "d")
			p.publish().want(t, 6, "again", "last").wantTerms(t, 0, "c", "")
			p.ack(corr, 4, 2, 42)
			p.duplicates(corr, 6, wire.Duplicate{Index: 0, Offset: 9})
			p.publish().want(t, 7, "last").wantTerms(t, 1, "")
			p.ack(corr, 7, 1, 44)
			wantFlushed(t, done)
			o.want(t, "plain@41", "words words words a@7", "words words words c@9", "words words words b@42", "words words words d@43", "again@9", "last@44")
		})
	}
}

func TestDuplicate(t *testing.T) {
	_, c, p, corr := publishing(t)
	r := async(func() (Ack, error) { return c.Publish(t.Context(), named("a", "one")) })
	p.publish().want(t, 1, "one").wantTerms(t, 0, "a")
	p.duplicates(corr, 1, wire.Duplicate{Index: 0, Offset: 7})
	got := wait(t, r)
	if got.err != nil || got.value != (Ack{Stream: "orders", Offset: 7, Quorum: 2, Voters: 3, Duplicate: true}) {
		t.Fatalf("%+v, %v", got.value, got.err)
	}
	if s := got.value.String(); s != "orders/0 offset 7, a duplicate, durable on 2 of 3" {
		t.Error(s)
	}
	// The next batch says that the sequence of the duplicate is missing.
	r = async(func() (Ack, error) { return c.Publish(t.Context(), message("two")) })
	p.publish().want(t, 2, "two").wantTerms(t, 1)
	p.ack(corr, 2, 1, 41)
	if got := wait(t, r); got.err != nil || got.value.Duplicate {
		t.Fatalf("%+v, %v", got.value, got.err)
	}
}

func TestPublishAt(t *testing.T) {
	_, c, p, corr := publishing(t)
	publishAt := func(offset uint64) <-chan result[Ack] {
		return async(func() (Ack, error) { return c.PublishAt(t.Context(), message(fmt.Sprint(offset)), offset) })
	}
	r := publishAt(41)
	s := p.publish().want(t, 1, "41")
	if s.conditions.Offset != 41 || !s.conditions.AtOffset || len(s.conditions.IDs) > 0 {
		t.Fatalf("%+v", s.conditions)
	}
	for _, e := range []wire.Error{
		{Code: wire.CodeUndecided, Bits: wire.ErrorOneBatch | wire.ErrorRetriable, Sequence: 1},
		{Code: wire.CodeWrongOffset, Bits: wire.ErrorOneBatch, Sequence: 1, Value: 40}, // from a leader that is behind
	} {
		p.fail(corr, e)
		if again := p.publish(); again.bytes != s.bytes {
			t.Fatal("other bytes")
		}
	}
	p.fail(corr, wire.Error{Code: wire.CodeWrongOffset, Bits: wire.ErrorOneBatch, Sequence: 1, Value: 43})
	got := wait(t, r)
	if e, ok := errors.AsType[*Error](got.err); !ok || !errors.Is(e, ErrUnexpectedOffset) || e.Value != 43 {
		t.Fatal(got.err)
	}
	r = publishAt(43)
	if s := p.publish().want(t, 2, "43"); s.conditions.Skipped != 1 || s.conditions.Offset != 43 {
		t.Fatalf("%+v", s.conditions)
	}
	p.ack(corr, 2, 1, 43)
	if got := wait(t, r); got.err != nil || got.value.Offset != 43 {
		t.Fatal(got)
	}
	r = async(func() (Ack, error) { return c.Publish(t.Context(), message("plain")) })
	if s := p.publish().want(t, 3, "plain"); s.version != 0 {
		t.Fatal("the gap is over, but the batch has conditions")
	}
	p.ack(corr, 3, 1, 44)
	wait(t, r)
}
