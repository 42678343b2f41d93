//go:build faults

package main

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestCountSyncs(t *testing.T) {
	dir := t.TempDir()
	c, err := countSyncs([]int{os.Getpid()}, dir)
	if err != nil {
		t.Fatal(err)
	}
	defer c.close()
	f, err := os.OpenFile(filepath.Join(dir, "file"), os.O_CREATE|os.O_WRONLY|os.O_SYNC, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	_, err = f.WriteString("synced by its flag")
	if err := errors.Join(err, f.Sync(), unix.Fdatasync(int(f.Fd())), f.Close()); err != nil {
		t.Fatal(err)
	}
	if n, err := c.count(); n != 3 || err != nil {
		t.Errorf("%d syncs, %v", n, err)
	}
}
