package client

import (
	"errors"
	"testing"
	"time"
)

// A node that does not know delays never gets a record with one, whether the producer has a session there or opens one.
func TestDelayNeedsNewNode(t *testing.T) {
	delayed := message("later")
	delayed.Delay = time.Minute
	_, c, _, _ := publishing(t)
	if _, err := c.Publish(t.Context(), delayed); !errors.Is(err, ErrUnsupported) {
		t.Errorf("with a session: %v", err)
	}
	if _, err := c.PublishAll(t.Context(), message("now"), delayed); !errors.Is(err, ErrUnsupported) {
		t.Errorf("with others: %v", err)
	}

	n := newNetwork(t, "a:1")
	c = n.connect("a:1")
	p := n.accept("a:1")
	first := async(func() (Ack, error) { return c.Publish(t.Context(), delayed) })
	p.metadata(orders(1))
	corr, _ := p.open(0)
	if r := wait(t, first); !errors.Is(r.err, ErrUnsupported) {
		t.Errorf("without a session: %v", r.err)
	}
	second := async(func() (Ack, error) { return c.Publish(t.Context(), message("now")) })
	got := p.publish()
	got.want(t, 0, "now")
	p.ack(corr, 0, 1, 40)
	if r := wait(t, second); r.err != nil {
		t.Error(r.err)
	}
}
