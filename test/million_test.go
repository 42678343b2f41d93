//go:build long

package test

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/testing/harness"
)

// million is how many lines TestMillion uses. The race detector makes each line about ten times as expensive.
func million(t *testing.T) int {
	usual := 1_000_000
	if harness.RaceDetector {
		usual = 100_000
	}
	return harness.Count(t, "TIDEWIRE_RECORDS", usual)
}

// TestMillion publishes a million lines of real text to one partition, and kills the node halfway. Then it reads the lines with a
// subscription and, after another restart, with FETCH. Line i must be at offset i, byte for byte.
func TestMillion(t *testing.T) {
	lines := harness.Lines(t, million(t))
	s := harness.NewServer(t, harness.Config{})
	c := harness.Connect(t, s.Address())
	size := 0
	for _, l := range lines {
		size += len(l)
	}

	began := time.Now()
	publishLines(t, c, "text.go", lines[:len(lines)/2], 0)
	s.Kill()
	s.Start()
	publishLines(t, c, "text.go", lines[len(lines)/2:], len(lines)/2)
	rate(t, "publish", len(lines), size, began)

	began = time.Now()
	readLines(t, c, "text.>", lines)
	rate(t, "subscribe", len(lines), size, began)

	s.Stop()
	s.Start()
	began = time.Now()
	fetchLines(t, c, "text", lines, 0)
	rate(t, "fetch after a restart", len(lines), size, began)
}

// publishLines publishes lines and waits for all acknowledgements. Line i must get offset first+i.
func publishLines(t *testing.T, c *client.Client, subject string, lines [][]byte, first int) {
	t.Helper()
	ctx := longContext(t)
	var wrong atomic.Pointer[error]
	for i, line := range lines {
		err := c.PublishAsync(ctx, client.Message{Subject: subject, Value: line}, func(ack client.Ack, err error) {
			if err == nil && ack.Offset != uint64(first+i) {
				err = fmt.Errorf("line %d was acknowledged as %v", first+i, ack)
			}
			if err != nil {
				wrong.CompareAndSwap(nil, &err)
			}
		})
		if err != nil {
			t.Fatalf("line %d: %v", first+i, err)
		}
	}
	if err := c.Flush(ctx); err != nil {
		t.Fatalf("flush: %v", err)
	}
	if err := wrong.Load(); err != nil {
		t.Fatal(*err)
	}
}

func rate(t *testing.T, what string, records, size int, began time.Time) {
	t.Helper()
	took := time.Since(began)
	harness.Report(t, what, "%d lines of text, %d MiB, in %.2f s: %.0f records/s", records, size>>20, took.Seconds(), float64(records)/took.Seconds())
}

// TestRetention publishes more than a stream keeps. Retention must delete whole segments from the beginning, and no more than the limit
// demands. The other records must stay, and a restart must not move the log start back.
func TestRetention(t *testing.T) {
	lines := harness.Lines(t, million(t)/2)
	const keep = 4 << 20
	s := harness.NewServer(t, harness.Config{})
	c := harness.Connect(t, s.Address())
	ctx := longContext(t)
	if _, err := c.CreateStream(ctx, client.StreamConfig{Name: "brief", MaxBytes: keep}); err != nil {
		t.Fatal(err)
	}
	publishLines(t, c, "brief.go", lines, 0)
	start := awaitLogStart(t, c, len(lines))
	for _, step := range []string{"while running", "after a kill", "after a clean stop"} {
		switch step {
		case "after a kill":
			s.Kill()
			s.Start()
		case "after a clean stop":
			s.Stop()
			s.Start()
		}
		_, err := c.Fetch(ctx, "brief", 0, client.FromOffset(0))
		var e *client.Error
		if !errors.Is(err, client.ErrOffsetRange) || !errors.As(err, &e) || e.Value < uint64(start) {
			t.Fatalf("%s, fetch below the log start %d: %v", step, start, err)
		}
		start = int(e.Value)
		fetchLines(t, c, "brief", lines, start)
		st, err := c.Stream(ctx, "brief")
		if err != nil {
			t.Fatal(err)
		}
		if p := st.Partitions[0]; p.LogStart < uint64(start) || p.HighWatermark != uint64(len(lines)) {
			t.Fatalf("%s: partition %+v, log start was %d", step, p, start)
		}
	}
	kept := 0
	for _, l := range lines[start:] {
		kept += len(l)
	}
	harness.Report(t, "retention", "retention deleted the first %[2]d of %[1]d records; %[3]d KiB of text are left, the limit is %[4]d KiB", len(lines), start, kept>>10, keep>>10)
	if kept < keep/2 {
		t.Errorf("only %d bytes of text are left, the limit is %d", kept, keep)
	}
	ack, err := c.Publish(ctx, client.Message{Subject: "brief.go", Value: []byte("goes on")})
	if err != nil || ack.Offset != uint64(len(lines)) {
		t.Fatalf("after retention: %v, %v", ack, err)
	}
}

// awaitLogStart waits until retention has moved the log start. It fetches after the last record, since each answer contains the log start.
func awaitLogStart(t *testing.T, c *client.Client, end int) int {
	t.Helper()
	ctx := harness.Context(t)
	for {
		f, err := c.Fetch(ctx, "brief", 0, client.FromOffset(uint64(end)), client.MaxWait(time.Second))
		if err != nil {
			t.Fatalf("waiting for retention: %v", err)
		}
		if f.LogStart > 0 {
			return int(f.LogStart)
		}
	}
}
