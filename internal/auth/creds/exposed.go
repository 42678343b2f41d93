package creds

import (
	"os"
	"path/filepath"
	"runtime"
)

// Exposed returns the secret files of the directory that every user of this machine can read.
func (d *Dir) Exposed() (files []string) {
	for _, name := range []string{CAKeyFile, SecretFile, d.role.KeyFile(), "tls.key"} {
		if path := filepath.Join(d.path, name); Exposed(path) {
			files = append(files, path)
		}
	}
	return files
}

// Exposed reports whether every user of this machine can read a file: the file and all directories above it allow it.
// On Windows it reports false, because the mode of a file says nothing there.
func Exposed(path string) bool {
	const read, search = 0o004, 0o001 // the permissions that other users need on the file, and on its directories
	path, err := filepath.Abs(path)
	if err != nil || runtime.GOOS == "windows" {
		return false
	}
	for need := os.FileMode(read); ; need = search {
		info, err := os.Stat(path)
		if err != nil || info.Mode()&need == 0 {
			return false
		}
		above := filepath.Dir(path)
		if above == path {
			return true
		}
		path = above
	}
}
