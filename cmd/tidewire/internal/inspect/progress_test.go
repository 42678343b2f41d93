package inspect

import (
	"bytes"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/storage"
)

// What is read is told in bytes: it grows with what verify reads, never goes back, and comes to everything in the end.
func TestReading(t *testing.T) {
	dir := t.TempDir()
	fill(t, dir)
	set, err := Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer set.Close()
	r := set.Progress(VerifyPasses)
	var last int64
	grows := func(when string) {
		now := r.Done()
		if now < last || now > r.Total {
			t.Errorf("%s: %d bytes of %d are read, after %d", when, now, r.Total, last)
		}
		last = now
	}
	grows("before")
	err = set.Each(func(dir string, l *storage.Log, err error) error {
		if err != nil {
			return err
		}
		before := last
		grows(dir + " opened")
		if err := new(Report).verify(l); err != nil {
			return err
		}
		grows(dir + " verified")
		if read, size := last-before, r.sizes[dir]; strings.HasPrefix(dir, "partitions/") && (size < 1<<20 || read < size/2) {
			t.Errorf("verifying %s of %d bytes counts as %d", dir, size, read)
		}
		r.Past(dir)
		grows(dir + " done")
		return nil
	})
	if err != nil || last != r.Total {
		t.Errorf("%v; %d of %d bytes in the end", err, last, r.Total)
	}
}

// fill makes dir the data directory of a stopped node with two streams of 2 MB each.
func fill(t *testing.T, dir string) {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	n, err := broker.Start(t.Context(), broker.Config{Address: "127.0.0.1:0", DataDir: dir, Dev: true})
	must(err)
	defer func() { must(n.Stop(t.Context())) }()
	cl, err := client.Connect(t.Context(), n.Addr().String())
	must(err)
	defer cl.Close()
	for _, subject := range []string{"a", "b"} {
		for range 20 {
			_, err := cl.Publish(t.Context(), client.Message{Subject: subject, Value: bytes.Repeat([]byte("x"), 100_000)})
			must(err)
		}
	}
}
