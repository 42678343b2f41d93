package bench

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
)

// silentBroker takes records and answers none.
type silentBroker struct{}

func (silentBroker) Publish(ctx context.Context, _ client.Message) (client.Ack, error) {
	<-ctx.Done()
	return client.Ack{}, ctx.Err()
}
func (silentBroker) PublishAsync(context.Context, client.Message, func(client.Ack, error)) error {
	return nil
}
func (silentBroker) Flush(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }
func (silentBroker) Close() error                    { return nil }

// promptBroker answers each record at once.
type promptBroker struct{ silentBroker }

func (promptBroker) PublishAsync(_ context.Context, _ client.Message, done func(client.Ack, error)) error {
	done(client.Ack{Quorum: 1, Voters: 1}, nil)
	return nil
}
func (promptBroker) Flush(context.Context) error { return nil }

// A run ends if its records are not answered, however it sends them. A run without records in flight goes on.
func TestTimeout(t *testing.T) {
	dial := func(context.Context) (Publisher, error) { return silentBroker{}, nil }
	for _, cfg := range []PublishConfig{{}, {InFlight: 1}, {Records: 10, Warmup: -1}, {Connections: 3, Rate: 1000}} {
		cfg.Dial, cfg.Timeout = dial, 20*time.Millisecond
		if r, err := Publish(t.Context(), cfg); r != nil || !errors.Is(err, ErrNoAnswer) {
			t.Errorf("%+v: %v, %v", cfg, r, err)
		}
	}
	open := func(ctx context.Context) (*Route, error) {
		values := func(yield func([]byte, error) bool) { <-ctx.Done(); yield(nil, ctx.Err()) }
		return &Route{Out: silentBroker{}, Values: values, Close: func() {}}, nil
	}
	if r, err := RoundTrip(t.Context(), RoundTripConfig{Open: open, Timeout: 20 * time.Millisecond}); r != nil || !errors.Is(err, ErrNoAnswer) {
		t.Errorf("%v, %v", r, err)
	}
	dial = func(context.Context) (Publisher, error) { return promptBroker{}, nil }
	r, err := Publish(t.Context(), PublishConfig{Dial: dial, Rate: 10, Records: 3, Warmup: -1, Timeout: 20 * time.Millisecond})
	if err != nil || r.Records != 3 {
		t.Errorf("at a slow rate: %+v, %v", r, err)
	}
}

// lateBroker delivers each record at once, but acknowledges it only after the reader has ended.
type lateBroker struct {
	silentBroker
	values chan []byte
	ended  chan struct{}
	acks   []func(client.Ack, error)
}

func (b *lateBroker) PublishAsync(_ context.Context, m client.Message, done func(client.Ack, error)) error {
	b.acks = append(b.acks, done)
	b.values <- slices.Clone(m.Value)
	return nil
}

func (b *lateBroker) Flush(context.Context) error {
	<-b.ended
	for _, done := range b.acks {
		done(client.Ack{Quorum: 2, Voters: 3}, nil)
	}
	return nil
}

func TestRoundTripWaitsForAcks(t *testing.T) {
	b := &lateBroker{values: make(chan []byte), ended: make(chan struct{})}
	values := func(yield func([]byte, error) bool) {
		for yield(<-b.values, nil) {
		}
		close(b.ended)
	}
	open := func(context.Context) (*Route, error) { return &Route{Out: b, Values: values, Close: func() {}}, nil }
	r, err := RoundTrip(t.Context(), RoundTripConfig{Open: open, Warmup: -1, Duration: 10 * time.Millisecond})
	if err != nil || r.Quorum != 2 || r.Voters != 3 {
		t.Errorf("%+v, %v", r, err)
	}
}
