package client

import (
	"errors"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
)

// The messages travel as one batch of their own. A duplicate among them keeps all out, and the producer goes on.
func TestPublishAll(t *testing.T) {
	_, c, p, corr := publishing(t, WithMaxBatchBytes(1024))
	var o outcomes
	all := func(name string, messages ...Message) error {
		return c.PublishAll(t.Context(), messages, Condition{}, o.of(name))
	}
	long, half := strings.Repeat("x", 2000), strings.Repeat("x", wire.MaxBatch/2)
	if err := all("large", named("a", half), message(half)); !errors.Is(err, ErrTooLarge) {
		t.Errorf("more than one batch holds: %v", err)
	}
	if all("none") == nil || all("twice", named("a", "1"), named("a", "2")) == nil {
		t.Error("the client takes no messages, or two with the same id")
	}
	if err := errors.Join(all("first", message("a"), message(long), message("c")), all("second", named("x", "d"), message("e"), named("y", "f")),
		c.PublishAsync(t.Context(), message("last"), o.of("last"))); err != nil {
		t.Fatal(err)
	}
	done := flush(t, c)
	p.publish().want(t, 1, "a", long, "c")
	p.publish().want(t, 4, "d", "e", "f").wantTerms(t, 0, "x", "", "y")
	p.publish().want(t, 7, "last")
	p.ack(corr, 1, 3, 41)
	p.duplicates(corr, 4, wire.Duplicate{Index: 2, Offset: 9})
	p.gap(corr, 7, 4)
	p.publish().want(t, 7, "last").wantTerms(t, 3)
	p.ack(corr, 7, 1, 44)
	wantFlushed(t, done)
	o.want(t, "first@41", "second@9", "last@44")
}
