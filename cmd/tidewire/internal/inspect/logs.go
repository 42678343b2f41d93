// Package inspect reads and checks the logs in the data directory of a stopped node, for tidewire log. It writes nothing.
//
// Open refuses a directory that it cannot read, or on which a node runs, with a *problem.Error. Damage is no error:
// Verify reports it for each log. Only Progress is safe for concurrent use.
package inspect

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/storage"
)

// Logs is the set of logs below the directory that a user has named.
type Logs struct {
	fs   countedFS
	base string   // where fs is rooted
	dirs []string // below base: "catalog", "partitions/1", …; "." for one log

	isDataDir bool       // base is a node's data directory
	inventory *inventory // of a whole data directory; otherwise nil

	WALError error // why records of the write-ahead log may be missing
}

// Open finds the logs below dir, unless a node runs on them.
func Open(dir string) (*Logs, error) {
	set, err := findLogs(dir)
	if err != nil {
		return nil, err
	}
	err = set.CheckStopped()
	if err == nil {
		err = set.addWAL()
	}
	if err != nil {
		set.fs.Close()
		return nil, err
	}
	if set.isDataDir {
		set.takeInventory()
	}
	return set, nil
}

// findLogs lists the logs in dir, which is a data directory, its directory partitions, or the directory of one log.
func findLogs(dir string) (_ *Logs, err error) {
	info, err := os.Stat(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, &problem.Error{
			ID:   explain.NoData,
			What: "there is no directory " + dir,
			Todo: "name a node's data directory, or the directory of one partition in it",
			Code: problem.ExitNoInput,
		}
	case err != nil:
		return nil, cannotLook(dir, err)
	case !info.IsDir():
		return nil, &problem.Error{
			ID:   explain.NoData,
			What: dir + " is a file",
			Todo: "name the directory that contains the file",
			Code: problem.ExitNoInput,
		}
	}
	files, err := storage.ReadFS(dir)
	if err != nil {
		return nil, cannotLook(dir, err)
	}
	fsys := countedFS{FS: files, read: new(atomic.Int64)}
	set := &Logs{fs: fsys, base: dir}
	defer func() {
		if err != nil {
			fsys.Close()
		}
	}()
	here, err := fsys.List(".")
	if err != nil {
		return nil, cannotLook(dir, err)
	}
	isLog := func(name string) bool { return name == "manifest" || strings.HasSuffix(name, ".seg") }
	if slices.ContainsFunc(here, isLog) {
		set.dirs = []string{"."}
		return set, nil
	}
	if slices.Contains(here, "catalog") {
		set.dirs = append(set.dirs, "catalog")
	}
	partitions := "partitions"
	if filepath.Base(dir) == partitions {
		partitions = "."
	}
	numbers, err := fsys.List(partitions)
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // the lack of any log is reported below
		return nil, cannotLook(filepath.Join(dir, partitions), err)
	}
	slices.SortFunc(numbers, byNumber)
	for _, n := range numbers {
		if _, err := strconv.ParseUint(n, 10, 64); err == nil {
			set.dirs = append(set.dirs, filepath.ToSlash(filepath.Join(partitions, n)))
		}
	}
	set.isDataDir = slices.Contains(here, "node.json") || slices.Contains(here, "catalog") ||
		slices.Contains(here, "catalog.db")
	if len(set.dirs) == 0 && !set.isDataDir {
		return nil, &problem.Error{
			ID:   explain.NoData,
			What: "there is no log in " + dir,
			Code: problem.ExitNoInput,
			Todo: "name a node's data directory, or the directory of one partition in it (DIR/partitions/1)",
		}
	}
	return set, nil
}

// cannotLook returns the error for a directory that cannot be read. It does not mean that the data are corrupt.
func cannotLook(name string, err error) *problem.Error {
	p := &problem.Error{ID: explain.CannotLook, What: "cannot look at " + name, Err: err, Code: problem.ExitNoInput}
	if errors.Is(err, fs.ErrPermission) {
		p.Todo = "run the command as the user that runs the node"
	}
	return p
}

// byNumber orders names that end in decimal numbers: shorter ones first, then alphabetically.
func byNumber(a, b string) int {
	if len(a) != len(b) {
		return len(a) - len(b)
	}
	return strings.Compare(a, b)
}

// Name returns the name of a log in the output.
func (s *Logs) Name(dir string) string {
	if dir == "." {
		return filepath.Clean(s.base)
	}
	return dir
}

// CheckStopped returns an error if a node runs on the directory, because its unfinished writes would look like corruption.
func (s *Logs) CheckStopped() error {
	abs, err := filepath.Abs(s.base)
	if err != nil {
		return cannotLook(s.base, err)
	}
	for _, up := range []string{".", "..", "../.."} {
		f, err := os.Open(filepath.Join(abs, up, "lock"))
		if err != nil {
			continue
		}
		defer f.Close()
		if unix.Flock(int(f.Fd()), unix.LOCK_SH|unix.LOCK_NB) == nil {
			continue // no node holds the lock; closing the file releases ours
		}
		pid, _ := io.ReadAll(io.LimitReader(f, 32))
		return &problem.Error{
			ID:   explain.NodeRuns,
			What: "a node runs on " + filepath.Join(abs, up),
			Code: problem.ExitDataDir,
			Err: fmt.Errorf("process %s holds its lock, and its incomplete writes would look like corruption",
				strings.TrimSpace(string(pid))),
			Todo: "stop that process first, or examine a copy of the directory",
		}
	}
	return nil
}

// Each opens the logs one by one, and calls f with each log, or with the error that kept it from opening.
func (s *Logs) Each(f func(dir string, l *storage.Log, err error) error) error {
	for _, dir := range s.dirs {
		l, err := s.open(dir)
		if errors.Is(err, fs.ErrPermission) {
			return cannotLook(s.Name(dir), err)
		}
		err = f(dir, l, err)
		if l != nil {
			_ = l.Close() // the log is read-only, so this loses nothing
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *Logs) open(dir string) (*storage.Log, error) {
	l, err := storage.Inspect(storage.Config{FS: s.fs, Dir: dir, KeepCorrupt: dir != "catalog"})
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, s.whyEmpty(dir)
	case err != nil:
		return nil, err
	}
	b := l.Bounds()
	neverWritten := b.Last < b.First && len(l.Snapshots()) == 0 && b.First <= 1
	if neverWritten {
		if err := s.whyEmpty(dir); errors.Is(err, errMissing) {
			_ = l.Close()
			return nil, err
		}
	}
	return l, nil
}

// Close releases the directory.
func (s *Logs) Close() { s.fs.Close() }

// Unreadable describes why a log could not be opened.
func Unreadable(err error) string {
	switch {
	case errors.Is(err, storage.ErrRemoved):
		return "was deleted; its files are being recycled"
	case errors.Is(err, storage.ErrNoManifest):
		return "has segments but no manifest"
	case errors.Is(err, errMissing):
		return "MISSING: " + err.Error()
	}
	return err.Error()
}
