package crashfs

import (
	"bytes"
	"maps"
	"slices"
)

// Images remembers images. Many seeds give the same one, and a test needs to check it only once.
type Images struct{ seen []*FS }

// Add reports whether image differs from all that were added before. image must be an unused result of FS.Image.
func (s *Images) Add(image *FS) (isNew bool) {
	image = image.Image(0) // the caller will change the original
	same := func(other *FS) bool { return maps.EqualFunc(image.names, other.names, sameFile) }
	if slices.ContainsFunc(s.seen, same) {
		return false
	}
	s.seen = append(s.seen, image)
	return true
}

// sameFile reports whether both are directories, or files with the same bytes.
func sameFile(a, b *inode) bool {
	if a == nil || b == nil {
		return a == b
	}
	return bytes.Equal(a.data.b, b.data.b)
}
