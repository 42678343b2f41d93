package sys

import (
	"golang.org/x/sys/unix"
)

// ReadOnly reports whether the file system that holds path is mounted read-only.
func ReadOnly(path string) bool {
	var st unix.Statfs_t
	return unix.Statfs(path, &st) == nil && st.Flags&unix.ST_RDONLY != 0
}

// OutOfInodes reports whether the file system of a path can create no more files, or only a few.
func OutOfInodes(path string) bool {
	var st unix.Statfs_t
	return unix.Statfs(path, &st) == nil && st.Files > 0 && st.Ffree < 16
}
