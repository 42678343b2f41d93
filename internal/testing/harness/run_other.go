//go:build !linux

package harness

import "os"

// newRun makes a directory for the temporary files of this process.
func newRun(base string) (dir string, end func() error, err error) {
	dir, err = os.MkdirTemp(base, "")
	return dir, func() error { return os.RemoveAll(dir) }, err
}
