package storage

import (
	"maps"
	"path"
)

// ViewWAL returns logs as ReplayWAL would leave it, for Inspect. It changes nothing on disk. data is the file system of
// the WAL, and logs has its root in the directory dir of that. id and the errors are those of ReplayWAL.
func ViewWAL(data FS, id uint32, logs FS, dir string) (FS, Replayed, error) {
	r, err := planReplay(data, id)
	if err != nil {
		return nil, Replayed{}, err
	}
	files := maps.Clone(r.patches)
	for name, p := range r.patches {
		if p.manifest != nil {
			b := encodeManifest(p.manifest)
			files[join(path.Dir(name), manifestName)] = patch{overlay: overlay{0, int64(len(b)), [][]byte{b}}, size: int64(len(b))}
		}
	}
	return inspectFS{patchedFS{logs, dir, files}}, r.found, nil
}

type patchedFS struct {
	FS
	dir     string
	patches map[string]patch
}

func (v patchedFS) Open(name string) (File, error) {
	f, err := v.FS.Open(name)
	if p, ok := v.patches[path.Join(v.dir, name)]; ok && err == nil {
		return patchedFile{f, p}, nil
	}
	return f, err
}

type patchedFile struct {
	File
	patch patch
}

func (f patchedFile) Size() (int64, error) { return f.patch.size, nil }

func (f patchedFile) ReadAt(b []byte, pos int64) (int, error) { return f.patch.readAt(f.File, b, pos) }
