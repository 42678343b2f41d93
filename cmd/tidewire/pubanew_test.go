package main

import (
	"fmt"
	"io"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
)

// pub in a pipe goes on when the stream is deleted and made again, also with a line that comes in between.
func TestPubOfStreamMadeAnew(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	c.ok("stream", "create", "flow")
	in, lines := io.Pipe()
	var out, stderr clitest.Buffer
	a := &cli.App{In: in, Out: &out, Err: &stderr, Getenv: func(k string) string { return c.env[k] }}
	done := make(chan int)
	go func() {
		code := run(a, []string{"pub", "flow.x", "-"})
		in.Close() // or the next line would wait for ever
		done <- code
	}()
	fmt.Fprintln(lines, "1")
	if got := c.ok("sub", "flow.x", "--count", "1"); got != "1\n" {
		t.Fatal(got)
	}
	c.ok("stream", "rm", "flow", "--purge", "--yes")
	fmt.Fprintln(lines, "2")
	c.ok("stream", "create", "flow")
	fmt.Fprintln(lines, "3")
	lines.Close()
	if code := <-done; code != 0 {
		t.Fatalf("exit code %d: %s", code, stderr.String())
	}
	if got := c.ok("sub", "flow.x", "--count", "2"); got != "2\n3\n" {
		t.Errorf("the new stream has %q", got)
	}
}
