package ballots

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"sync"
	"syscall"

	berrors "go.etcd.io/bbolt/errors"

	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// ballotFile is a file with one copy of the ballots. Its methods may panic or
// fault, because bbolt does so on damaged pages. So call them through callBolt.
type ballotFile interface {
	// read returns all ballots. older is true for a file of an older version, which has both copies.
	read() (ballots map[uint64][]byte, older bool, err error)
	// write writes ballots and returns when they are durable. It deletes a ballot that is nil.
	write(ballots map[uint64][]byte) error
	Close() error
}

// Files keeps two copies of the ballots in two files, so that damage to one file loses nothing. Two copies in one file
// would not be enough: bbolt has no checksums on its pages, and a few damaged pages can make the whole file unreadable.
//
// A write returns when both files have it. If a file is damaged or missing, it is rebuilt from the other copy. So both
// files hold every vote that was given, except while a write is in progress.
type Files struct {
	paths    [2]string
	openFile func(path string) (ballotFile, error) // creates the file if there is none
	repaired func(path string, damage error)       // called for each file that was rebuilt

	// writing is held during a write, so that there is one at a time. It guards files, failed and changes of ballots,
	// and is taken before mu.
	writing sync.Mutex
	files   [2]ballotFile
	failed  error // error of the first failed write; no write is tried after it

	mu      sync.Mutex
	ballots map[uint64][]byte // contents of both files
	next    *ballotWrite      // the write that collects ballots; nil if there is none
}

var _ Box = (*Files)(nil)

// ballotWrite is one write that several groups share.
type ballotWrite struct {
	ballots map[uint64][]byte
	done    chan struct{} // closed after err is set
	err     error
}

// secondPath returns the path of the second copy of the file at path.
func secondPath(path string) string {
	ext := filepath.Ext(path)
	return strings.TrimSuffix(path, ext) + ".copy" + ext
}

// Options has the hooks of Files. Each may be nil.
type Options struct {
	// Repaired is called with the reason whenever a file is rebuilt.
	Repaired func(path string, damage error)
	// Retry calls write, and may call it again after an error, for example when it has made room on the disk.
	Retry func(write func() error) error
}

// openBallots opens both files, or creates them.
//
// Errors: ErrStable if there is a bad file and no good one; errors of the file system.
func openBallots(path string, openFile func(string) (ballotFile, error), opts Options) (*Files, error) {
	s := &Files{
		paths:    [2]string{path, secondPath(path)},
		openFile: withRetry(openFile, opts.Retry),
		repaired: opts.Repaired,
		ballots:  make(map[uint64][]byte),
	}
	if s.repaired == nil {
		s.repaired = func(string, error) {}
	}
	if err := s.open(); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// open reads both files and merges their ballots. It then updates or rebuilds each file, so that both have all ballots.
func (s *Files) open() error {
	var held [2]map[uint64][]byte // the ballots in each file
	var oldFormat [2]bool         // the file is of an older version, which has both copies
	var bad [2]error              // why each file cannot be used
	for i, path := range s.paths {
		info, err := os.Stat(path)
		switch {
		case err == nil && info.Size() > 0:
			s.files[i], held[i], oldFormat[i], bad[i] = openCopy(path, s.openFile)
			// A corrupt or unreadable file is rebuilt from the other copy. Any other error stops the start.
			if bad[i] != nil && !errors.Is(bad[i], ErrStable) && !errors.Is(bad[i], syscall.EIO) {
				return bad[i]
			}
		case err == nil, errors.Is(err, fs.ErrNotExist):
			bad[i] = fs.ErrNotExist // bbolt treats an empty file as a new one
		default:
			return err
		}
	}
	isNew := bad[0] == fs.ErrNotExist && bad[1] == fs.ErrNotExist
	// Neither copy is usable. Report the damage rather than a missing file.
	if !isNew && bad[0] != nil && bad[1] != nil {
		if bad[0] == fs.ErrNotExist {
			return bad[1]
		}
		return bad[0]
	}
	for i := range held {
		for group, record := range held[i] {
			both, err := mergeRecords(record, held[1-i][group])
			if err != nil {
				return err
			}
			s.ballots[group] = both
		}
	}
	// Begin with the second file: until that is written, a first file of an older version has the only copies.
	for _, i := range []int{1, 0} {
		if bad[i] == nil && !oldFormat[i] {
			if err := s.catchUp(i, held[i]); err != nil {
				return err
			}
			continue
		}
		if f := s.files[i]; f != nil {
			s.files[i] = nil
			if err := callBolt(s.paths[i], f.Close); err != nil {
				return err
			}
		}
		if err := s.rebuild(i, nil); err != nil {
			return err
		}
		// A file that is missing because the store is new, or had both copies in the other file, is not damage.
		if bad[i] != nil && !isNew && !oldFormat[1-i] {
			s.repaired(s.paths[i], bad[i])
		}
	}
	return nil
}

// catchUp makes all ballots durable in file i. Those that it holds may be only in the page cache, if the last process
// was killed before its sync.
func (s *Files) catchUp(i int, held map[uint64][]byte) error {
	missing := make(map[uint64][]byte)
	for group, record := range s.ballots {
		if !bytes.Equal(record, held[group]) {
			missing[group] = record
		}
	}
	if len(missing) == 0 {
		return callBolt(s.paths[i], func() error { return syncPath(s.paths[i]) })
	}
	return s.writeTo(i, missing)
}

// openCopy opens a file and reads all of it, so that it finds damage to any page with ballots.
func openCopy(
	path string, open func(string) (ballotFile, error),
) (f ballotFile, ballots map[uint64][]byte, older bool, err error) {
	err = callBolt(path, func() (err error) {
		f, err = open(path)
		if err != nil {
			return err
		}
		ballots, older, err = f.read()
		return err
	})
	if err != nil {
		return nil, nil, false, err // f stays open: a panic may have left a lock, and Close could then wait for ever
	}
	return f, ballots, older, nil
}

// callBolt calls a function that uses bbolt. bbolt maps its file and trusts the contents. If the file is damaged, bbolt
// returns an error, panics or faults, and callBolt returns ErrStable.
func callBolt(path string, call func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%w: %s is corrupt (%v): restore it from a backup", ErrStable, path, r)
		}
	}()
	err = call()
	var file *fs.PathError
	var kernel syscall.Errno // errors of fdatasync, mmap or flock, which bbolt returns unchanged
	switch {
	case err == nil, errors.Is(err, storage.ErrVersion):
		return err
	case errors.Is(err, syscall.EIO):
		return &storage.FailedError{Op: "read or write " + path, Err: err}
	case errors.As(err, &file), errors.As(err, &kernel), errors.Is(err, berrors.ErrTimeout):
		return fmt.Errorf("raft: %s: %w", path, err)
	}
	return fmt.Errorf("%w: %s is corrupt: %w: restore it from a backup", ErrStable, path, err)
}

// rebuild replaces file i by a new one with all ballots and those in more. The caller holds writing, or no other
// goroutine has s yet.
func (s *Files) rebuild(i int, more map[uint64][]byte) error {
	path := s.paths[i]
	temporary := path + ".new"
	if err := os.Remove(temporary); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	var f ballotFile
	err := callBolt(temporary, func() (err error) {
		f, err = s.openFile(temporary)
		if err != nil {
			return err
		}
		return errors.Join(f.write(s.ballots), f.write(more))
	})
	if err == nil {
		err = os.Rename(temporary, path)
	}
	if err == nil {
		err = syncPath(filepath.Dir(path))
	}
	if err != nil {
		return fmt.Errorf("raft: rebuilding %s: %w", path, err)
	}
	s.files[i] = f // the damaged file stays open, as in openCopy
	return nil
}

func syncPath(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	return f.Sync()
}

// Load returns the ballot of a group, or nil if there is none.
func (s *Files) Load(group uint64) []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ballots[group]
}

// Store stores a record and returns when it is durable in both files. If record is nil, it deletes the ballot. Groups
// that call Store during a write share the next one. So a thousand groups that elect leaders at the same time need only
// two writes.
func (s *Files) Store(group uint64, record []byte) error {
	s.mu.Lock()
	w := s.next
	// Another caller has begun the next write, and is waiting for its turn. Join that write.
	if w != nil {
		w.ballots[group] = record
		s.mu.Unlock()
		<-w.done
		return w.err
	}
	w = &ballotWrite{ballots: map[uint64][]byte{group: record}, done: make(chan struct{})}
	s.next = w
	s.mu.Unlock()

	// The write collects the ballots of other groups for as long as the previous write holds the lock.
	s.writing.Lock()
	defer s.writing.Unlock()
	s.mu.Lock()
	s.next = nil
	s.mu.Unlock()
	w.err = s.write(w.ballots)
	close(w.done)
	return w.err
}

// write writes to both files at the same time. The caller holds writing.
func (s *Files) write(ballots map[uint64][]byte) error {
	if s.failed != nil {
		return s.failed
	}
	var errs [2]error
	var second sync.WaitGroup
	second.Go(func() { errs[1] = s.writeTo(1, ballots) })
	errs[0] = s.writeTo(0, ballots)
	second.Wait()
	s.failed = errors.Join(errs[:]...)
	if s.failed != nil {
		return s.failed
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for group, record := range ballots {
		if record == nil {
			delete(s.ballots, group)
		} else {
			s.ballots[group] = record
		}
	}
	return nil
}

// writeTo writes to one file. If the file is damaged, it rebuilds it.
func (s *Files) writeTo(i int, ballots map[uint64][]byte) error {
	err := callBolt(s.paths[i], func() error { return s.files[i].write(ballots) })
	if !errors.Is(err, ErrStable) {
		return err
	}
	if again := s.rebuild(i, ballots); again != nil {
		return errors.Join(err, again)
	}
	s.repaired(s.paths[i], err)
	return nil
}

// Close closes the files. After that, nothing can be stored.
func (s *Files) Close() error {
	s.writing.Lock()
	defer s.writing.Unlock()
	var errs []error
	for i, f := range s.files {
		if f != nil {
			errs = append(errs, callBolt(s.paths[i], f.Close))
		}
	}
	s.files = [2]ballotFile{}
	s.failed = rpc.ErrClosed
	return errors.Join(errs...)
}
