//go:build !linux

package objects

import "os"

// writeOut does nothing: on this system, only a sync writes a file out.
func writeOut(*os.File) error { return nil }
