package test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"testing"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/testing/harness"
)

// longContext returns a context for a step that handles a million records.
func longContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), 4*harness.Timeout)
	t.Cleanup(cancel)
	return ctx
}

// fetchLines fetches partition 0 of a stream, from an offset to the end of lines. If retention has moved the log start to a later offset, it goes
// on there.
func fetchLines(t *testing.T, c *client.Client, stream string, lines [][]byte, from int) {
	t.Helper()
	ctx := longContext(t)
	for at := from; at < len(lines); {
		f, err := c.Fetch(ctx, stream, 0, client.FromOffset(uint64(at)))
		var e *client.Error
		if from > 0 && errors.Is(err, client.ErrOffsetRange) && errors.As(err, &e) && e.Value > uint64(at) {
			at = int(e.Value)
			continue
		}
		if err != nil {
			t.Fatalf("fetch from %d: %v", at, err)
		}
		if len(f.Records) == 0 {
			t.Fatalf("fetch from %d: no records, the high watermark is %d", at, f.HighWatermark)
		}
		for i := range f.Records {
			if err := sameLine(&f.Records[i], lines, at); err != nil {
				t.Fatalf("fetch: %v", err)
			}
			at++
		}
		if f.Next != uint64(at) {
			t.Fatalf("fetch: the next offset is %d after record %d", f.Next, at-1)
		}
	}
}

// readLines subscribes from the first record, and reads to the end of lines.
func readLines(t *testing.T, c *client.Client, filter string, lines [][]byte) {
	t.Helper()
	ctx := longContext(t)
	sub, err := c.Subscribe(ctx, filter, client.FromFirst())
	if err != nil {
		t.Fatal(err)
	}
	defer sub.Close()
	n := 0
	for rec, err := range sub.All(ctx) {
		if err != nil {
			t.Fatalf("subscription, after %d records: %v", n, err)
		}
		if err := sameLine(&rec, lines, n); err != nil {
			t.Fatalf("subscription: %v", err)
		}
		if n++; n == len(lines) {
			return
		}
	}
}

func sameLine(rec *client.Record, lines [][]byte, n int) error {
	if rec.Offset != uint64(n) || n >= len(lines) {
		return fmt.Errorf("got offset %d, want %d of %d", rec.Offset, n, len(lines))
	}
	if !bytes.Equal(rec.Value, lines[n]) {
		return fmt.Errorf("line %d is %q, published as %q", n, rec.Value, lines[n])
	}
	return nil
}
