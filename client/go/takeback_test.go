package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
)

// disconnect takes the node down. It returns when the client's producers know that.
func disconnect(t *testing.T, n *network, c *Client, p *peer) {
	t.Helper()
	n.setDown("a:1", true)
	n.setDown("b:1", true)
	p.hangUp()
	c.mu.Lock()
	var producers []*producer
	for pr := range c.producers {
		producers = append(producers, pr)
	}
	c.mu.Unlock()
	eventually(t, "the connection is lost", func() bool {
		return !slices.ContainsFunc(producers, func(pr *producer) bool {
			pr.mu.Lock()
			defer pr.mu.Unlock()
			return pr.session != nil
		})
	})
}

// startPublish calls Publish in the background. It returns when the record waits in the client.
func startPublish(t *testing.T, c *Client, ctx context.Context, value string) <-chan result[Ack] {
	t.Helper()
	before := c.budget.used.Load()
	r := async(func() (Ack, error) { return c.Publish(ctx, message(value)) })
	eventually(t, value+" waits", func() bool { return c.budget.used.Load() > before })
	return r
}

func wantTakenBack(t *testing.T, r <-chan result[Ack]) {
	t.Helper()
	if got := wait(t, r); !errors.Is(got.err, context.Canceled) || errors.Is(got.err, ErrUnknownOutcome) {
		t.Fatalf("Publish: %v; want the error of its context alone", got.err)
	}
}

// If a program gives up and tries again while there is no connection, the record is stored once.
func TestTakeBack(t *testing.T) {
	n, c, p, _ := publishing(t)
	disconnect(t, n, c, p)
	for range 4 {
		ctx, cancel := context.WithCancel(t.Context())
		r := startPublish(t, c, ctx, "payment")
		cancel()
		wantTakenBack(t, r)
		if used := c.budget.used.Load(); used != 0 {
			t.Fatalf("the budget still counts %d bytes", used)
		}
	}
	if err := c.Flush(t.Context()); err != nil { // there is nothing to wait for
		t.Fatal(err)
	}
	r := startPublish(t, c, t.Context(), "payment")
	n.setDown("a:1", false)
	p = n.accept("a:1")
	corr := p.answerReopen(1)
	p.publish().want(t, 1, "payment")
	p.ack(corr, 1, 1, 41)
	if got := wait(t, r); got.err != nil {
		t.Fatal(got.err)
	}
}

// answerReopen answers the OPEN of a producer that reconnects, and the requests before it.
func (p *peer) answerReopen(nextSequence uint64) (corr uint32) {
	p.t.Helper()
	for {
		f := wait(p.t, p.in)
		if f.Op == wire.OpMetadata {
			p.send(topologyOf(orders(1)).AppendTo(nil, f.Corr, 0))
			continue
		}
		if f.Op != wire.OpOpen {
			p.t.Fatalf("got %s, want OPEN", f.Op)
		}
		p.send((&wire.Opened{Producer: 99, Epoch: 1, NextSequence: nextSequence}).AppendTo(nil, f.Corr))
		return f.Corr
	}
}

// Some records in a batch are taken back. The client sends the others
// without a gap in the sequences, and each gets its own offset.
func TestTakeBackSome(t *testing.T) {
	for _, tc := range []struct {
		name    string
		gaveUp  string // digits of the records that are taken back
		opts    []Option
		batches []string
	}{
		{"one batch", "25", nil, []string{"13467"}},
		{"most of a batch", "23567", nil, []string{"14"}},
		{"compressed", "25", []Option{WithCompression()}, []string{"13467"}},
		{"sealed", "25", []Option{WithMaxBatchRecords(2)}, []string{"1", "34", "6", "7"}},
		{"whole batches", "3456", []Option{WithMaxBatchRecords(2)}, []string{"12", "7"}},
		{"sealed and compressed", "2467", []Option{WithMaxBatchRecords(3), WithCompression()}, []string{"13", "5"}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			n, c, p, _ := publishing(t, tc.opts...)
			disconnect(t, n, c, p)
			o := new(outcomes)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			value := func(digit string) string { return strings.Repeat(digit, 1000) }
			var gaveUp []<-chan result[Ack]
			var stays <-chan result[Ack] // of record 1, for which Publish waits; the other records have callbacks
			for i := range 7 {
				digit := fmt.Sprint(i + 1)
				switch {
				case strings.Contains(tc.gaveUp, digit):
					gaveUp = append(gaveUp, startPublish(t, c, ctx, value(digit)))
				case i == 0:
					stays = startPublish(t, c, t.Context(), value(digit))
				default:
					if err := c.PublishAsync(t.Context(), message(value(digit)), o.of(digit)); err != nil {
						t.Fatal(err)
					}
				}
			}
			cancel()
			for _, r := range gaveUp {
				wantTakenBack(t, r)
			}
			n.setDown("a:1", false)
			p = n.accept("a:1")
			corr := p.answerReopen(1)
			done := flush(t, c)
			next := uint64(1)
			var want []string
			for _, digits := range tc.batches {
				var values []string
				for digit := range strings.SplitSeq(digits, "") {
					values = append(values, value(digit))
					if digit != "1" {
						want = append(want, fmt.Sprintf("%s@%d", digit, 40+next+uint64(len(values)-1)))
					}
				}
				s := p.publish().want(t, next, values...)
				if len(tc.opts) > 0 && strings.Contains(tc.name, "compressed") && len(s.bytes) > 1000 {
					t.Errorf("%d bytes: not compressed", len(s.bytes))
				}
				p.ack(corr, next, uint64(len(values)), 40+next)
				next += uint64(len(values))
			}
			wantFlushed(t, done)
			if got := wait(t, stays); got.err != nil || got.value.Offset != 41 {
				t.Error(got)
			}
			o.want(t, want...)
			if used := c.budget.used.Load(); used != 0 {
				t.Errorf("the budget still counts %d bytes", used)
			}
		})
	}
}

// A record that waits for a batch in flight can be taken back. A record in flight cannot.
func TestTakeBackAfterOthers(t *testing.T) {
	_, c, p, corr := publishing(t)
	ctx, cancel := context.WithCancel(t.Context())
	first := startPublish(t, c, ctx, "first")
	p.publish().want(t, 1, "first")
	second := startPublish(t, c, ctx, "second")
	third := startPublish(t, c, t.Context(), "third")
	cancel()
	if got := wait(t, first); !errors.Is(got.err, ErrUnknownOutcome) {
		t.Fatal(got.err)
	}
	wantTakenBack(t, second)
	p.ack(corr, 1, 1, 41)
	p.publish().want(t, 2, "third")
	p.ack(corr, 2, 1, 42)
	if got := wait(t, third); got.err != nil || got.value.Offset != 42 {
		t.Fatal(got)
	}
}
