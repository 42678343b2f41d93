package records

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
)

func TestFateNamesEveryLine(t *testing.T) {
	got := (&tracker{ackedUpTo: 3, failedFrom: 4, unknownFrom: 7, unknownUpTo: 9}).fate().Text
	if want := "lines 1-3 are stored; lines 4-6 are not; lines 7-9 may or may not be: " +
		"look with `tidewire sub`, then publish each line that is missing"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// One batch can take minutes of a rate limit. The timeout begins when the node no longer asks the client to wait.
func TestLinesOutwaitRateLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		lines := newTracker()
		lines.timeout = 10 * time.Second
		lines.throttled = func() error {
			if time.Since(began) <= 5*time.Minute {
				return client.ErrOverloaded
			}
			return nil
		}
		ctx, cancel := context.WithCancelCause(t.Context())
		lines.handOver(1, 1, 1, noTicket, cancel)
		defer lines.watch(cancel)()
		<-ctx.Done()
		const want = 5*time.Minute + 11*time.Second // the watch looks once a second
		if took, err := time.Since(began), context.Cause(ctx); took != want || !errors.Is(err, cli.ErrNoAck) {
			t.Errorf("%v after %s, want no ack after %s", err, took, want)
		}
	})
}

func TestProgressCountsAcks(t *testing.T) {
	lines := newTracker()
	lines.throttled = func() error { return client.ErrOverloaded }
	first := lines.handOver(1, 9, 9, noTicket, nil)
	lines.handOver(2, 99, 99, noTicket, nil)
	first(client.Ack{}, nil)
	if done, text := lines.progress(); done != 10 || !strings.HasSuffix(text, ", throttled") {
		t.Errorf("%d bytes, %q; want the 10 bytes of the first line, and the reason for the wait", done, text)
	}
}
