//go:build !((linux && (amd64 || arm64)) || (darwin && (amd64 || arm64)))

package storage

import (
	"io"
	"os"
)

// mapFile reads the whole file into memory, because gommap does not build on this system.
func mapFile(f *os.File) (Mapping, error) {
	b, err := io.ReadAll(io.NewSectionReader(f, 0, 1<<40))
	if err != nil {
		return nil, err
	}
	return &heapMapping{b: b}, nil
}
