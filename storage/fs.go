package storage

import "io"

// FS is the part of a file system that a log uses. Tests replace it to lose, tear or refuse writes.
//
// Names are slash-separated paths below the root of the FS; "." is the root
// itself. The log relies only on the crash behaviour that is described here.
type FS interface {
	// Create makes an empty file and opens it for reading and writing. It fails if name exists. The name survives a
	// crash only after SyncDir, the bytes only after Sync.
	Create(name string) (File, error)

	// Open opens a file for reading and writing. If the file is missing, it returns fs.ErrNotExist.
	Open(name string) (File, error)

	// Rename renames a file, also to another directory, and replaces new if that exists. After a crash the file has
	// either the old name or the new one, never both or neither. It certainly has the new name only after SyncDir of
	// the new directory.
	Rename(old, new string) error

	// Remove deletes a file or an empty directory.
	Remove(name string) error

	// List returns the names in dir, sorted. If the directory is missing, it returns fs.ErrNotExist.
	List(dir string) ([]string, error)

	// Size returns the length of a file in bytes. If the file is missing, it returns fs.ErrNotExist.
	Size(name string) (int64, error)

	// MkdirAll makes dir and its parents. Each of them survives a crash only after SyncDir of its own parent.
	MkdirAll(dir string) error

	// SyncDir makes every earlier Create, Rename and Remove in dir survive a crash.
	SyncDir(dir string) error

	// Space returns how many bytes this process may still use, and the total size of the file system.
	Space() (free, total int64, err error)

	// Close releases the root. Open files stay usable.
	Close() error
}

// File is an open file. It is safe to read and write different ranges at the same time.
//
// A File may give up its descriptor while it has no unsynced writes. If it cannot get one again, its methods return an
// *fs.PathError with the Op "open", which the log does not take for damage.
type File interface {
	io.ReaderAt
	io.WriterAt

	// WriteVAt writes the buffers one after the other, starting at position pos, as pwritev does. It does not keep the
	// buffers.
	WriteVAt(buffers [][]byte, pos int64) (int, error)

	// Sync makes all bytes written so far, and the length of the file, survive a crash (fdatasync). After an error,
	// every byte written since the last successful Sync may be lost.
	Sync() error

	// Truncate shortens the file, or extends it with zeros.
	Truncate(size int64) error

	// Size returns the length in bytes.
	Size() (int64, error)

	// Map maps the whole file for reading. See Mapping for how to read it.
	Map() (Mapping, error)

	Close() error
}

// Mapping is a file mapped into memory.
//
// Reading a page faults if the disk cannot read it, or if the file has been truncated. So read Bytes only on a
// goroutine that may block, under debug.SetPanicOnFault(true) and with a recover. Never read them after Unmap.
type Mapping interface {
	Bytes() []byte
	Unmap() error
}
