package harness

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	client "github.com/tidewire/tidewire/client/go"
)

func TestRepeats(t *testing.T) {
	const keys = "abab" // by offset
	for _, tc := range []struct {
		came            []uint64
		consumer, queue bool // whether the order is right
	}{
		{[]uint64{0, 1, 2, 3}, true, true},
		{[]uint64{0, 1, 2, 3, 1, 2, 3}, true, true},
		{[]uint64{0, 1, 2, 3, 3}, true, true},
		{[]uint64{0, 1, 2, 3, 0, 2}, false, true},
		{[]uint64{0, 1, 2, 3, 1, 3}, false, true},
		{[]uint64{0, 1, 2, 3, 0, 1}, false, false},
		{[]uint64{2, 0}, false, false},
	} {
		for byKey, right := range map[bool]bool{false: tc.consumer, true: tc.queue} {
			r := NewRepeats(byKey)
			for _, offset := range tc.came {
				r.Came(client.Record{Offset: offset, Key: []byte{keys[offset]}})
			}
			if _, err := r.Check(); (err == nil) != right {
				t.Errorf("%v, by key %t: %v", tc.came, byKey, err)
			}
		}
	}
}

func TestProgressNamesStalledClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewProgress(t)
		p.Repeat("working", func(context.Context) error { return nil })
		if _, err := p.Await(time.Minute); err != nil {
			t.Error(err)
		}
		p.Repeat("failing", func(context.Context) error { return errors.New("refused") })
		p.Repeat("waiting", func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() })
		_, err := p.Await(time.Minute)
		if err == nil || strings.Contains(err.Error(), "working") || !strings.Contains(err.Error(), "failing") || !strings.Contains(err.Error(), "waiting") {
			t.Error(err)
		}
	})
}
