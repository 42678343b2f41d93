//go:build linux && faults

package test

import (
	"errors"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/testing/harness"
)

// TestFailedWrite makes every fsync, or every write, of the log fail from a moment on when nothing is in flight. The node must acknowledge
// nothing after that moment, and end with the right exit code. The node cannot simply try again: the kernel marks pages as clean although
// their write failed, so the second fdatasync succeeds (Rebello et al., USENIX ATC 2020).
func TestFailedWrite(t *testing.T) {
	t.Parallel()
	for _, fault := range []struct {
		call, errno string
		code        int
	}{
		{"fdatasync", "EIO", harness.ExitFailedWrite},
		{"fdatasync", "ENOSPC", harness.ExitFull},
		{"pwritev", "EIO", harness.ExitFailedWrite},
		{"pwritev", "ENOSPC", harness.ExitFull},
		{"pwritev", "EROFS", harness.ExitReadOnly},
	} {
		t.Run(fault.call+" "+fault.errno, func(t *testing.T) {
			t.Parallel()
			failedWrite(t, fault.call, fault.errno, fault.code)
		})
	}
}

func failedWrite(t *testing.T, call, errno string, want int) {
	s := harness.NewServer(t, harness.Config{})
	c := harness.Connect(t, s.Address())
	ctx := harness.Context(t)
	before, err := c.Publish(ctx, client.Message{Subject: "sync.before", Value: []byte("on disk")})
	if err != nil {
		t.Fatal(err)
	}

	faults := harness.Inject(t, s.Pid(), call, errno)
	told := make(chan error, 100)
	for range cap(told) {
		err := c.PublishAsync(ctx, client.Message{Subject: "sync.after", Value: []byte("not on disk")},
			func(_ client.Ack, err error) {
				if err == nil {
					err = errAcked
				}
				told <- err
			})
		if err != nil {
			t.Fatal(err)
		}
	}
	if code := s.ExitCode(); code != want {
		t.Errorf("exit code %d after a failed %s, want %d", code, call, want)
	}
	_ = c.Close() // calls all callbacks that are left
	for range cap(told) {
		if err := <-told; errors.Is(err, errAcked) {
			t.Fatalf("a record was acknowledged after a failed %s", call)
		}
	}
	if n := faults.Count(t); n == 0 {
		t.Fatalf("the node ended, but no %s failed", call)
	}

	s.Start()
	c = harness.Connect(t, s.Address())
	records, err := c.Fetch(ctx, before.Stream, before.Partition, client.FromOffset(before.Offset))
	if err != nil {
		t.Fatal(err)
	}
	if len(records.Records) == 0 || string(records.Records[0].Value) != "on disk" {
		t.Fatal("the record that was acknowledged before the fault is missing")
	}
	if _, err := c.Publish(ctx, client.Message{Subject: "sync.before", Value: []byte("again")}); err != nil {
		t.Errorf("publish after the fault: %v", err)
	}
}

var errAcked = errors.New("acknowledged")

// TestFailedSyncUnderLoad makes every fdatasync fail under load. When the node has ended, the test cuts the power of the disk, so that
// everything that was written but not synced is lost. A wrong acknowledgement then shows as a lost record.
func TestFailedSyncUnderLoad(t *testing.T) {
	t.Parallel()
	seed := harness.Seed(t)
	rng := rand.New(rand.NewPCG(seed, 3))
	volume := harness.NewVolume(t, 768<<20)
	s := harness.NewServer(t, harness.Config{Dir: filepath.Join(volume.Dir(), "data")})
	j := harness.NewJournal(seed, "failing", 3)
	j.NewStream(t, s.Address())
	var producers []*harness.Producer
	for _, records := range []int{1, 16} {
		producers = append(producers, harness.StartProducer(t, j, s.Address(), harness.ProducerConfig{BatchRecords: records}))
	}
	for range 3 {
		await(t, j, s, 1+rng.Int64N(5000))
		faults := harness.Inject(t, s.Pid(), "fdatasync", "EIO")
		if code := s.ExitCode(); code != harness.ExitFailedWrite {
			t.Fatalf("exit code %d after a failed sync, want %d", code, harness.ExitFailedWrite)
		}
		if faults.Count(t) == 0 {
			t.Fatal("the node ended, but no fdatasync failed")
		}
		cutPower(volume, s)
		s.Start()
		harness.Hold(producers, func() { // otherwise each check takes longer than the last, until the volume is full
			v := j.MustCheck(t, s.Address())
			t.Logf("%d acknowledged, %d read", v.Acked, v.Records)
		})
	}
	await(t, j, s, 1)
	for _, p := range producers {
		p.Finish(t)
	}
	j.MustCheck(t, s.Address())
	noFailures(t, j)
}

// TestDiskFull fills the disk under load, with records and with another file. The node must refuse publishes before the disk is full, and
// serve readers. When there is space again, the same process must accept publishes, and every acknowledged record must be there.
func TestDiskFull(t *testing.T) {
	t.Parallel()
	t.Run("ext4", func(t *testing.T) {
		t.Parallel()
		diskFull(t, harness.NewVolume(t, 160<<20).Dir())
	})
	t.Run("tmpfs", func(t *testing.T) {
		t.Parallel()
		diskFull(t, memoryDisk(t, 160<<20))
	})
}

func diskFull(t *testing.T, dir string) {
	seed := harness.Seed(t)
	ballast := filepath.Join(dir, "ballast")
	fill(t, ballast, 64<<20)
	s := harness.NewServer(t, harness.Config{Dir: filepath.Join(dir, "data")})
	j := harness.NewJournal(seed, "full", 2)
	j.NewStream(t, s.Address())
	p := harness.StartProducer(t, j, s.Address(), harness.ProducerConfig{BatchRecords: 64})

	full := func() bool { return metric(t, http.DefaultClient, s.Address(), "tidewire_disk_full") == 1 }
	// The node may refuse early, since it counts what is in flight twice, and then goes on. It must keep refusing once it has said that the
	// disk is full, and less than an eighth of the floor is free above the floor.
	floor := int64(metric(t, http.DefaultClient, s.Address(), "tidewire_disk_floor_bytes"))
	staysFull := func() bool {
		if free(t, dir) >= floor+floor/8 {
			return false
		}
		log := s.Log()
		return strings.LastIndex(log, "TW-4010") > strings.LastIndex(log, "there is space again") && full()
	}
	round := func(what string) {
		poll(t, s, what+": waiting until the node refuses publishes", staysFull)
		j.MustCheck(t, s.Address()) // the producer goes on meanwhile: if the node accepted its records, they would fill the disk
		acked, free := j.Acks(), free(t, dir)
		if !full() {
			t.Errorf("%s: the node accepts publishes again, but the disk is still full", what)
		}
		if total := int64(160 << 20); free < total/40 {
			t.Errorf("%s: only %d bytes are free, but the node should keep 5 %% free", what, free)
		}
		fill(t, ballast+"2", free/2) // another process fills half of the rest
		j.MustCheck(t, s.Address())
		for _, name := range []string{ballast, ballast + "2"} {
			if err := os.Remove(name); err != nil {
				t.Fatal(err)
			}
		}
		await(t, j, s, 5_000)
		harness.Report(t, "disk full", "%s: the node refused publishes after %[3]d acknowledged records, with %[2]d bytes free, and accepted them when there was space", what, free, acked)
	}
	round("once")
	fill(t, ballast, free(t, dir)/2)
	round("again")
	p.Finish(t)
	j.MustCheck(t, s.Address())
	noFailures(t, j)
	deleteOnAFullDisk(t, s, dir, ballast)
}

// deleteOnAFullDisk fills the disk almost completely with another file. The node must still be able to delete streams, since that frees
// space.
func deleteOnAFullDisk(t *testing.T, s *harness.Server, dir, ballast string) {
	t.Helper()
	ctx, c := harness.Context(t), harness.Connect(t, s.Address())
	for _, name := range []string{"gone", "kept"} {
		if _, err := c.CreateStream(ctx, client.StreamConfig{Name: name}); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Publish(ctx, client.Message{Subject: name, Value: []byte(name)}); err != nil {
			t.Fatal(err)
		}
	}
	reserve := filepath.Join(dir, "data", "reserve")
	poll(t, s, "waiting for the node's reserve file", func() bool { _, err := os.Stat(reserve); return err == nil })
	_ = os.Remove(ballast)
	fill(t, ballast, free(t, dir)-512<<10) // the node needs some of it meanwhile
	poll(t, s, "waiting until the node refuses publishes", func() bool {
		return metric(t, http.DefaultClient, s.Address(), "tidewire_disk_full") == 1
	})
	if err := c.DeleteStream(ctx, "gone", true); err != nil {
		t.Fatalf("deleting a stream on a full disk: %v", err)
	}
	f, err := c.Fetch(ctx, "kept", 0, client.FromFirst())
	if err != nil || len(f.Records) != 1 || string(f.Records[0].Value) != "kept" {
		t.Fatalf("reading another stream: %v, %v", f, err)
	}
	select {
	case <-s.Exited():
		t.Fatalf("the node ended with exit code %d", s.ExitCode())
	default:
	}
}

// poll waits until ok returns true. The test fails if the node ends before that.
func poll(t *testing.T, s *harness.Server, what string, ok func() bool) {
	t.Helper()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	late := time.After(harness.Timeout)
	for !ok() {
		select {
		case <-tick.C:
		case <-s.Exited():
			t.Fatalf("%s: the node ended with exit code %d", what, s.ExitCode())
		case <-late:
			t.Fatalf("%s: it took more than %v", what, harness.Timeout)
		}
	}
}

// fill creates a file of the given size.
func fill(t *testing.T, name string, bytes int64) {
	t.Helper()
	b, err := os.Create(name)
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	if err := unix.Fallocate(int(b.Fd()), 0, 0, bytes); err != nil {
		t.Fatalf("fallocate: %v", err)
	}
}

func free(t *testing.T, dir string) int64 {
	t.Helper()
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		t.Fatal(err)
	}
	return int64(st.Bavail) * int64(st.Frsize)
}

// TestDiskLost removes the data directory of a running node in several ways. The node must end with the exit code that says why.
func TestDiskLost(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name string
		code int
		lose func(t *testing.T, v *harness.Volume, s *harness.Server)
	}{
		{"removed", harness.ExitLost, func(t *testing.T, _ *harness.Volume, s *harness.Server) {
			err := os.RemoveAll(s.Dir())
			for deadline := time.Now().Add(harness.Timeout); errors.Is(err, unix.ENOTEMPTY) && time.Now().Before(deadline); {
				err = os.RemoveAll(s.Dir()) // the node created a file meanwhile
			}
			if err != nil {
				t.Fatal(err)
			}
		}},
		{"replaced", harness.ExitLost, func(t *testing.T, _ *harness.Volume, s *harness.Server) {
			if err := errors.Join(os.Rename(s.Dir(), s.Dir()+".away"), os.Mkdir(s.Dir(), 0o755)); err != nil {
				t.Fatal(err)
			}
		}},
		{"unmounted", harness.ExitLost, func(t *testing.T, v *harness.Volume, s *harness.Server) {
			if err := unix.Unmount(v.Dir(), unix.MNT_DETACH); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(v.Mount) // the volume unmounts itself at its end
		}},
		{"read-only", harness.ExitReadOnly, func(t *testing.T, v *harness.Volume, s *harness.Server) {
			// A bind mount can become read-only while files are open for writing.
			if err := unix.Mount(v.Dir(), v.Dir(), "", unix.MS_BIND, ""); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() {
				if err := unix.Unmount(v.Dir(), 0); err != nil {
					t.Error(err)
				}
			})
			if err := unix.Mount("", v.Dir(), "", unix.MS_REMOUNT|unix.MS_BIND|unix.MS_RDONLY, ""); err != nil {
				t.Fatal(err)
			}
		}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			v := harness.NewVolume(t, 64<<20)
			s := harness.NewServer(t, harness.Config{Dir: filepath.Join(v.Dir(), "data")})
			tc.lose(t, v, s)
			if code := s.ExitCode(); code != tc.code {
				t.Errorf("exit code %d, want %d", code, tc.code)
			}
		})
	}
}
