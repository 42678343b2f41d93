//go:build linux && faults

package test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/testing/harness"
)

// keepFull fills a volume, and then takes all that becomes free, at an interval. stop gives the space back.
func keepFull(t *testing.T, v *harness.Volume, every time.Duration) (stop func()) {
	ballast, growing := filepath.Join(v.Dir(), "ballast"), filepath.Join(v.Dir(), "growing")
	fill(t, ballast, v.Free()-8<<20)
	f, err := os.Create(growing)
	if err != nil {
		t.Fatal(err)
	}
	take := func() {
		var err error
		for block := make([]byte, 4096); err == nil; {
			_, err = f.Write(block)
		}
		if !errors.Is(err, unix.ENOSPC) {
			t.Error(err)
		}
	}
	take()
	ctx, cancel := context.WithCancel(t.Context())
	var taking sync.WaitGroup
	taking.Go(func() {
		for tick := time.Tick(every); ctx.Err() == nil; <-tick {
			take()
		}
	})
	stop = sync.OnceFunc(func() {
		cancel()
		taking.Wait()
		if err := errors.Join(f.Close(), os.Remove(growing), os.Remove(ballast)); err != nil {
			t.Error(err)
		}
		v.Sync()
	})
	t.Cleanup(stop)
	return stop
}

// While another program keeps the disk full, a node serves reads, purges streams, and starts after a kill and a stop.
// On btrfs it may not start: a vote needs new space twice, with a sync in between.
func TestDiskKeptFull(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"ext4", "xfs", "btrfs"} {
		t.Run(kind, func(t *testing.T) { diskKeptFull(t, harness.NewVolumeOf(t, kind, 512<<20), kind != "btrfs") })
	}
}

func diskKeptFull(t *testing.T, v *harness.Volume, supported bool) {
	partitions, every := 1, 5*time.Millisecond
	if supported {
		partitions, every = 50, time.Millisecond
	}
	s := harness.NewServer(t, harness.Config{Dir: filepath.Join(v.Dir(), "data"), Env: harness.ClusterEnv()})
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	reserve := func() int64 {
		if info, err := os.Stat(filepath.Join(s.Dir(), "reserve")); err == nil {
			return info.Size()
		}
		return 0
	}
	whole := func() bool { return reserve() > 8<<20 }
	poll(t, s, "waiting for the reserve", whole)
	c := harness.Connect(t, s.Address())
	for _, name := range []string{"kept", "gone0", "gone1", "gone2"} {
		check(c.CreateStream(harness.Context(t), client.StreamConfig{Name: name, Partitions: partitions}))
		check(c.Publish(harness.Context(t), client.Message{Subject: name, Value: []byte(name)}))
	}
	stop := keepFull(t, v, every)
	for i, end := range []func(){nil, s.Kill, s.Stop} {
		if end != nil && supported {
			end()
			s.Start()
		}
		poll(t, s, "waiting until the node refuses publishes", func() bool {
			return metric(t, http.DefaultClient, s.Address(), "tidewire_disk_full") == 1
		})
		c = harness.Connect(t, s.Address())
		check(nil, c.DeleteStream(harness.Context(t), fmt.Sprint("gone", i), true))
		poll(t, s, "waiting for the purge", func() bool {
			logs, _ := os.ReadDir(filepath.Join(s.Dir(), "partitions"))
			return len(logs) == (3-i)*partitions
		})
		read := harness.Command{Args: []string{harness.Binary(t, harness.Plain),
			"sub", "kept", "--from", "first", "--no-follow", "--server", s.Address()}}
		if got := read.Run(t); got != "kept\n" {
			t.Errorf("the other stream has %q", got)
		}
		t.Logf("after purge %d, the reserve has %d KiB", i+1, reserve()>>10)
	}
	stop()
	check(c.Publish(harness.Context(t), client.Message{Subject: "kept"}))
	poll(t, s, "waiting for the reserve to grow again", whole)
}

func TestReserveUsedUp(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"ext4", "xfs"} {
		t.Run(kind, func(t *testing.T) { reserveUsedUp(t, harness.NewVolumeOf(t, kind, 512<<20)) })
	}
}

func reserveUsedUp(t *testing.T, v *harness.Volume) {
	s := harness.NewServer(t, harness.Config{Dir: filepath.Join(v.Dir(), "data"), Env: harness.ClusterEnv()})
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	reserve := filepath.Join(s.Dir(), "reserve")
	poll(t, s, "waiting for the reserve", func() bool {
		info, err := os.Stat(reserve)
		return err == nil && info.Size() > 8<<20
	})
	c := harness.Connect(t, s.Address())
	for _, name := range []string{"kept", "gone"} {
		check(c.CreateStream(harness.Context(t), client.StreamConfig{Name: name, Partitions: 20}))
		check(c.Publish(harness.Context(t), client.Message{Subject: name, Value: []byte("before")}))
	}
	stop := keepFull(t, v, time.Millisecond)
	check(nil, os.Rename(reserve, filepath.Join(v.Dir(), "taken"))) // frees nothing
	go c.DeleteStream(harness.Context(t), "gone", true)             // the node may exit before it answers
	if code := s.ExitCode(); code != harness.ExitFull {
		t.Fatalf("exit code %d, want %d\n%s", code, harness.ExitFull, s.Log())
	}
	stop()
	s.Start()
	check(harness.Connect(t, s.Address()).Publish(harness.Context(t), client.Message{Subject: "kept", Value: []byte("after")}))
	read := harness.Command{Args: []string{harness.Binary(t, harness.Plain),
		"sub", "kept", "--from", "first", "--no-follow", "--server", s.Address()}}
	if got := read.Run(t); got != "before\nafter\n" {
		t.Errorf("the stream has %q", got)
	}
}
