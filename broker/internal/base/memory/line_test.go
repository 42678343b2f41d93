package memory

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

func TestLineServesInOrder(t *testing.T) {
	line := &New(800).LargeIn // 100 bytes
	var served []string
	reserve := func(name string, bytes int) *Reservation {
		return line.Reserve(bytes, func() { served = append(served, name) })
	}
	want := func(used int64, names ...string) {
		t.Helper()
		if !slices.Equal(served, names) || line.Used() != used {
			t.Fatalf("served %q with %d bytes, want %q with %d", served, line.Used(), names, used)
		}
	}
	first, huge, left := reserve("first", 60), reserve("huge", 150), reserve("left", 10)
	small := reserve("small", 10)
	want(60, "first") // the small ones would fit, and starve the huge one
	left.Release()
	first.Release()
	first.Release()
	want(150, "first", "huge")
	huge.Release()
	want(10, "first", "huge", "small")
	small.Release()
	if want(0, "first", "huge", "small"); line.Crowded() {
		t.Error("the line is not empty")
	}
}

func TestReadReservesUntilTheEnd(t *testing.T) {
	line := &New(800 << 20).LargeOut
	ctx, cancel := context.WithCancel(t.Context())
	var limits []int
	err := line.Read(ctx, func(largest int) error {
		if limits = append(limits, largest); largest < 5<<20 {
			return &storage.LargeError{Bytes: largest + 2<<20}
		}
		return nil
	})
	if err != nil || !slices.Equal(limits, []int{2 << 20, 4 << 20, 6 << 20}) || line.Used() != 6<<20 {
		t.Fatalf("got %v after the limits %d, with %d bytes", err, limits, line.Used())
	}
	cancel()
	if _, err := line.Await(t.Context(), 100<<20); err != nil {
		t.Fatal(err)
	}
}

func TestLargeBytesLeaveTransitAlone(t *testing.T) {
	m := New(600 << 20)
	a := m.Transit.Open()
	want := func(transit, large int64) {
		t.Helper()
		if m.Transit.Used() != transit || m.LargeTransit.Used() != large {
			t.Fatalf("transit has %d bytes and its line %d, want %d and %d", m.Transit.Used(), m.LargeTransit.Used(), transit, large)
		}
	}
	if err := errors.Join(a.Take(100), a.AwaitLarge(t.Context(), 64<<20), a.Take(60<<20)); err != nil {
		t.Fatal(err)
	}
	want(100, 64<<20)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if _, full := errors.AsType[*FullError](m.Transit.Open().AwaitLarge(ended, 64<<20)); !full {
		t.Error("a second account has found room")
	}
	a.Add(20)
	a.EndLarge(60 << 20)
	a.Add(30)
	want(150, 64<<20)
	a.Add(-60 << 20)
	want(150, 0)
	if err := a.AwaitLarge(t.Context(), 201<<20); !errors.Is(err, &wire.Error{Code: wire.CodeTooLarge}) {
		t.Errorf("got %v for a third of all memory", err)
	}
	if err := errors.Join(a.AwaitLarge(t.Context(), 1<<20), a.Take(1<<20)); err != nil {
		t.Fatal(err)
	}
	a.Close()
	want(0, 0)
}

func TestResizeServesTheLine(t *testing.T) {
	m := New(64 << 20)
	half, granted := m.LargeIn.Half(), 0
	for _, line := range []*Line{&m.LargeIn, half} {
		for range 2 {
			line.Reserve(6<<20, func() { granted++ })
		}
	}
	if granted != 2 {
		t.Fatalf("%d reservations fit, want one in each line", granted)
	}
	m.Resize(256 << 20)
	if granted != 4 {
		t.Errorf("%d reservations fit after the resize, want all", granted)
	}
}
