package disk

import (
	"syscall"
	"testing"

	"github.com/tidewire/tidewire/internal/testing/crashfs"
)

type likeXFS struct{ *crashfs.FS }

func (likeXFS) IsXFS() bool { return true }

func TestSpareFiles(t *testing.T) {
	files := crashfs.New()
	files.WriteFile(ReserveFile, make([]byte, directoryDraw))
	r := &reserve{fs: likeXFS{files}}
	d := &Dir{Fs: reserveFS{files, r}, reserve: r}
	check := func(err error, want int) {
		t.Helper()
		if spares, _ := files.List(spareDir); err != nil || len(spares) != want {
			t.Fatalf("%d spare files, want %d: %v", len(spares), want, err)
		}
	}
	check(r.makeSpares(), spareFiles)
	files.Fault = func(op crashfs.Op, _ string) error {
		if op == crashfs.OpCreate {
			return syscall.ENOSPC
		}
		return nil
	}
	check(d.Replace("file", []byte("x")), spareFiles-1)
	if left := len(files.ReadFile(ReserveFile)); left != directoryDraw {
		t.Errorf("the reserve has only %d bytes", left)
	}
	if _, err := d.Fs.Create("file"); err == nil || string(files.ReadFile("file")) != "x" {
		t.Errorf("a spare file has replaced another one: %v", err)
	}
	files.Fault = nil
	check(r.makeSpares(), spareFiles)
}
