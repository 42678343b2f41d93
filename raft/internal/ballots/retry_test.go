package ballots

import (
	"io/fs"
	"syscall"
	"testing"
)

func TestBallotsRepeatWritesButNoSyncs(t *testing.T) {
	f := retryingFile{retry: func(write func() error) error {
		if write() == nil {
			return nil
		}
		return write()
	}}
	for fault, want := range map[error]int{
		&fs.PathError{Op: "write", Err: syscall.ENOSPC}: 2,
		&fs.PathError{Op: "sync", Err: syscall.ENOSPC}:  1,
		syscall.ENOSPC: 1, // of fdatasync
	} {
		calls := 0
		wantErr(t, f.attempt(func() error { calls++; return fault }), fault)
		if calls != want {
			t.Errorf("%v: %d attempts, want %d", fault, calls, want)
		}
	}
}
