package disk

import (
	"errors"
	"syscall"
	"testing"

	"github.com/tidewire/tidewire/internal/testing/crashfs"
)

func TestWhatDrawsOnTheReserve(t *testing.T) {
	const whole = 1 << 20
	replace := func(d *Dir) error { return d.Replace("file", []byte("x")) }
	for name, tc := range map[string]struct {
		do    func(*Dir) error
		op    crashfs.Op
		fault error
		times int
		drawn int
		fails bool
	}{
		"one failure":   {replace, crashfs.OpWrite, syscall.ENOSPC, 1, 0, false},
		"a write":       {replace, crashfs.OpWrite, syscall.ENOSPC, 2, minDraw, false},
		"a lost race":   {replace, crashfs.OpWrite, syscall.ENOSPC, 3, 3 * minDraw, false},
		"a new file":    {replace, crashfs.OpCreate, syscall.ENOSPC, 1, directoryDraw, false},
		"never enough":  {replace, crashfs.OpWrite, syscall.ENOSPC, 1000, whole, true},
		"a sync":        {replace, crashfs.OpSync, syscall.ENOSPC, 1, 0, true},
		"another error": {replace, crashfs.OpWrite, syscall.EIO, 1, 0, true},
		"a note":        {func(d *Dir) error { return d.WritePeers(nil) }, crashfs.OpWrite, syscall.ENOSPC, 2, 0, true},
	} {
		files := crashfs.New()
		files.WriteFile(ReserveFile, make([]byte, whole))
		files.Fault = func(op crashfs.Op, _ string) error {
			if op != tc.op || tc.times == 0 {
				return nil
			}
			tc.times--
			return tc.fault
		}
		r := &reserve{fs: files}
		err := tc.do(&Dir{Fs: reserveFS{files, r}, reserve: r})
		if drawn := whole - len(files.ReadFile(ReserveFile)); drawn != tc.drawn || (err != nil) != tc.fails || tc.fails && !errors.Is(err, tc.fault) {
			t.Errorf("%s: drew %d bytes, want %d; %v", name, drawn, tc.drawn, err)
		}
	}
}
