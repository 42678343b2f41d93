package storage

import (
	"maps"
	"path"
)

// ViewWAL returns a read-only view of the file system logs, with the contents that it would have after ReplayWAL. It is
// for Inspect, and changes nothing on disk. data is the file system of the WAL, and the root of logs is the directory
// dir in data. id and the errors are as for ReplayWAL.
func ViewWAL(data FS, id uint32, logs FS, dir string) (FS, Replayed, error) {
	r, err := planReplay(data, id)
	if err != nil {
		return nil, Replayed{}, err
	}
	files := maps.Clone(r.patches)
	for name, p := range r.patches {
		if p.manifest != nil {
			b := encodeManifest(p.manifest)
			size := int64(len(b))
			content := overlay{from: 0, end: size, pieces: [][]byte{b}}
			files[join(path.Dir(name), manifestName)] = patch{overlay: content, size: size}
		}
	}
	return inspectFS{patchedFS{FS: logs, dir: dir, patches: files}}, r.found, nil
}

// patchedFS shows files as if their patches had been applied.
type patchedFS struct {
	FS
	dir     string
	patches map[string]patch
}

func (v patchedFS) Open(name string) (File, error) {
	f, err := v.FS.Open(name)
	if p, ok := v.patches[path.Join(v.dir, name)]; ok && err == nil {
		return patchedFile{File: f, patch: p}, nil
	}
	return f, err
}

type patchedFile struct {
	File
	patch patch
}

func (f patchedFile) Size() (int64, error) { return f.patch.size, nil }

func (f patchedFile) ReadAt(b []byte, pos int64) (int, error) { return f.patch.readAt(f.File, b, pos) }
