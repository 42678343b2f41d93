package storage

import (
	"testing"

	"golang.org/x/sys/unix"
)

// virtiofs reports blocks of 4 KiB, and 1 MiB as the best size of a read. A file system without fragments may leave Frsize empty.
func TestBlockBytes(t *testing.T) {
	for _, st := range []unix.Statfs_t{{Bsize: 1 << 20, Frsize: 4096}, {Bsize: 4096, Frsize: 4096}, {Bsize: 4096}} {
		st.Bavail, st.Bfree, st.Blocks = 10, 12, 100
		if free, total := blockBytes(&st); free != 40960 || total != 409600 {
			t.Errorf("Bsize %d, Frsize %d: %d bytes are free of %d", st.Bsize, st.Frsize, free, total)
		}
	}
}
