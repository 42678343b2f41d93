//go:build sim

package sim

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/tidewire/tidewire/storage"
)

// newDiskWithFile returns a disk with the durable, empty file "f".
func newDiskWithFile() (*Disk, storage.File) {
	d := NewDisk()
	d.Files().WriteFile("f", nil)
	return d, must(d.mount.Open("f"))
}

func TestDiskSpeed(t *testing.T) {
	d, f := newDiskWithFile()
	check := func(what string, want time.Duration) {
		began := time.Now()
		var all sync.WaitGroup
		for range 100 {
			all.Go(func() { _ = f.Sync() })
		}
		all.Wait()
		if took := time.Since(began); took < want*9/10 || took > want*13/10 {
			t.Errorf("%s: 100 syncs at once took %v, want about %v", what, took, want)
		}
	}
	d.SyncTime = 10 * time.Millisecond
	check("sync time", 10*time.Millisecond)
	d.IOPS = 50
	check("IOPS", 2*time.Second)
	d.Hung = true
	time.AfterFunc(time.Minute, func() { d.Hung = false })
	check("hung", time.Minute)
}

func TestDiskFull(t *testing.T) {
	d, f := newDiskWithFile()
	d.Fill(100)
	must(f.WriteAt(make([]byte, 100), 0))
	must(f.WriteAt(make([]byte, 100), 0))
	if _, err := f.WriteAt([]byte{1}, 100); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("got %v, want ENOSPC", err)
	}
}

func TestDiskCrashes(t *testing.T) {
	written := bytes.Repeat([]byte{1}, 1024) // two sectors
	kept, votes := map[int]bool{}, map[string]bool{}
	for range 200 {
		d, f := newDiskWithFile()
		must(f.WriteAt(written, 0))
		db := must(os.Create(filepath.Join(d.Dir(), "stable.db")))
		must(db.WriteString("synced"))
		_ = db.Sync()
		must(db.WriteString(" written"))
		_ = db.Close()

		d.Crash(false)
		must(f.WriteAt([]byte("after the kill"), 0))
		_ = f.Sync()
		if !bytes.Equal(d.Files().ReadFile("f"), written) {
			t.Fatal("the file has changed with the kill, or after it")
		}
		d.Crash(true)
		kept[bytes.Count(d.Files().ReadFile("f"), []byte{1})] = true
		votes[string(must(os.ReadFile(filepath.Join(d.Dir(), "stable.db"))))] = true
	}
	if !kept[0] || !kept[512] || !kept[1024] {
		t.Errorf("power cuts kept %v bytes, want lost, torn and complete writes", kept)
	}
	if len(votes) != 2 || !votes["synced"] || !votes["synced written"] {
		t.Errorf("power cuts left the votes %v", votes)
	}
}
