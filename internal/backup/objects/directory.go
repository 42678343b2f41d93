package objects

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

// temporary is the directory, in the root, of files that are being written. A file that is older than staleAfter was
// left by a crash.
const (
	temporary  = ".incomplete"
	staleAfter = 24 * time.Hour
)

// directory is a Store in a file system: each object is a file. A file is written under a temporary name and synced
// first, so that it appears atomically.
type directory struct {
	root  string    // absolute
	clean sync.Once // runs removeStale before the first write
}

func openDirectory(path string) (Store, error) {
	root, err := filepath.Abs(path)
	if err != nil {
		return nil, err
	}
	return &directory{root: root}, nil
}

func (d *directory) String() string { return d.root }

// wrapError converts an error of the file system to an *Error. verb and name say which operation has failed.
func (d *directory) wrapError(verb, name string, err error) error {
	kind := ErrRefused
	why := err.Error()
	if p, ok := errors.AsType[*fs.PathError](err); ok {
		why = fmt.Sprintf("%s: %v", p.Path, p.Err)
	}
	switch {
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		kind = ErrUnavailable
	case errors.Is(err, fs.ErrNotExist):
		kind = ErrNotFound
		why = "it is not there"
	case errors.Is(err, fs.ErrExist):
		kind = ErrExists
		why = "there is an object of this name already"
	case errors.Is(err, fs.ErrPermission):
		why += fmt.Sprintf(": let user %d write there", os.Geteuid())
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		why += ": free some space, or choose another directory"
	case errors.Is(err, syscall.EIO), errors.Is(err, syscall.ESTALE), errors.Is(err, syscall.ETIMEDOUT),
		errors.Is(err, syscall.EINTR):
		kind = ErrUnavailable
	}
	do := fmt.Sprintf("%s %s in %s", verb, name, d.root)
	if name == "" {
		do = fmt.Sprintf("%s %s", verb, d.root)
	}
	return &Error{Do: do, Kind: kind, Why: why, Cause: err}
}

func (d *directory) path(name string) string { return filepath.Join(d.root, filepath.FromSlash(name)) }

func (d *directory) Put(ctx context.Context, name string, body io.ReaderAt, size int64) error {
	return d.put(ctx, name, body, size, os.Rename)
}

func (d *directory) PutNew(ctx context.Context, name string, body io.ReaderAt, size int64) error {
	if _, err := os.Lstat(d.path(name)); err == nil {
		return d.wrapError("store", name, fs.ErrExist) // without writing the bytes first
	}
	return d.put(ctx, name, body, size, os.Link)
}

// put writes a file under a temporary name, and then calls place, which is os.Rename or os.Link, to give it its name.
func (d *directory) put(
	ctx context.Context, name string, body io.ReaderAt, size int64, place func(old, new string) error,
) (err error) {
	if err := checkName(name); err != nil {
		return err
	}
	// Only the last part of the root is created. If more is missing, a volume is probably not mounted.
	if err := os.Mkdir(d.root, 0o750); err == nil {
		err = syncDirectory(filepath.Dir(d.root))
		if err != nil {
			return d.wrapError("create", "", err)
		}
	} else if errors.Is(err, fs.ErrNotExist) {
		return &Error{Do: "write to " + d.root, Kind: ErrRefused, Cause: err,
			Why: fmt.Sprintf("there is no directory %s: mount its volume, or create it", filepath.Dir(d.root))}
	} else if !errors.Is(err, fs.ErrExist) {
		return d.wrapError("create", "", err)
	}
	d.clean.Do(d.removeStale)
	if err := os.Mkdir(filepath.Join(d.root, temporary), 0o750); err != nil && !errors.Is(err, fs.ErrExist) {
		return d.wrapError("store", name, err)
	}
	f, err := os.CreateTemp(filepath.Join(d.root, temporary), "*")
	if err != nil {
		return d.wrapError("store", name, err)
	}
	defer os.Remove(f.Name())
	err = copyBody(ctx, f, body, size)
	if err == nil {
		err = f.Sync()
	}
	if e := f.Close(); err == nil {
		err = e
	}
	if err != nil {
		return d.wrapError("store", name, err)
	}
	path := d.path(name)
	for range 10 { // retry, because a concurrent Delete may remove the directory that was created here
		err = d.makeDirectory(filepath.Dir(path))
		if err == nil {
			err = place(f.Name(), path)
		}
		if !errors.Is(err, fs.ErrNotExist) {
			break
		}
	}
	if err == nil {
		err = syncDirectory(filepath.Dir(path))
	}
	if err != nil {
		return d.wrapError("store", name, err)
	}
	return nil
}

// writeStep is how many bytes of an object go to the disk at once. It is small because a node may use the same
// disk, and its syncs wait for these bytes.
const writeStep = 1 << 20

// copyBody writes size bytes of body to f, and stops when ctx ends.
func copyBody(ctx context.Context, f *os.File, body io.ReaderAt, size int64) error {
	for at := int64(0); at < size; {
		if err := ctx.Err(); err != nil {
			return err
		}
		n, err := io.Copy(f, io.NewSectionReader(body, at, min(writeStep, size-at)))
		if err != nil {
			return err
		}
		if n == 0 {
			return fmt.Errorf("the data ends at byte %d of %d: %w", at, size, io.ErrUnexpectedEOF)
		}
		at += n
		if at < size { // the caller's sync writes the rest
			if err := writeOut(f); err != nil {
				return err
			}
		}
	}
	return nil
}

// makeDirectory creates a directory below the root, and makes it durable.
func (d *directory) makeDirectory(path string) error {
	if _, err := os.Stat(path); err == nil || path == d.root {
		return err
	}
	if err := d.makeDirectory(filepath.Dir(path)); err != nil {
		return err
	}
	if err := os.Mkdir(path, 0o750); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return syncDirectory(filepath.Dir(path))
}

func syncDirectory(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	return f.Sync()
}

// removeStale removes files that an interrupted program left. It may fail: they only take space.
func (d *directory) removeStale() {
	dir := filepath.Join(d.root, temporary)
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if info, err := e.Info(); err == nil && time.Since(info.ModTime()) > staleAfter {
			os.Remove(filepath.Join(dir, e.Name()))
		}
	}
}

func (d *directory) Get(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	if err := checkName(name); err != nil {
		return nil, err
	}
	f, err := os.Open(d.path(name))
	if err != nil {
		return nil, d.wrapError("read", name, err)
	}
	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() {
		f.Close()
		if err == nil {
			err = fs.ErrNotExist
		}
		return nil, d.wrapError("read", name, err)
	}
	if length < 0 {
		length = 1<<63 - 1 - offset
	}
	return &fileReader{SectionReader: io.NewSectionReader(f, offset, length), ctx: ctx, d: d, name: name, file: f}, nil
}

// fileReader reads a part of a file.
type fileReader struct {
	*io.SectionReader
	ctx  context.Context
	d    *directory
	name string
	file *os.File
}

func (r *fileReader) Read(b []byte) (int, error) {
	if err := r.ctx.Err(); err != nil {
		return 0, r.d.wrapError("read", r.name, err)
	}
	n, err := r.SectionReader.Read(b)
	if err != nil && !errors.Is(err, io.EOF) {
		err = r.d.wrapError("read", r.name, err)
	}
	return n, err
}

func (r *fileReader) Close() error { return r.file.Close() }

func (d *directory) List(ctx context.Context, prefix, after string) iter.Seq2[Info, error] {
	return func(yield func(Info, error) bool) {
		if _, err := d.list(ctx, "", prefix, after, yield); err != nil {
			yield(Info{}, d.wrapError("list", "", err))
		}
	}
}

// list yields the objects in and below dir, which is empty or ends with "/". more is false if yield wants no more.
func (d *directory) list(
	ctx context.Context, dir, prefix, after string, yield func(Info, error) bool,
) (more bool, err error) {
	if err := ctx.Err(); err != nil {
		return false, err
	}
	entries, err := os.ReadDir(d.path(dir))
	if errors.Is(err, fs.ErrNotExist) {
		return true, nil // nothing is stored yet, or it was deleted meanwhile
	}
	if err != nil {
		return false, err
	}
	names := make([]string, 0, len(entries))
	for _, e := range entries {
		name := dir + e.Name()
		if e.IsDir() {
			name += "/" // so that it sorts as the names of its objects do
		}
		if checkName(strings.TrimSuffix(name, "/")) == nil {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	for _, name := range names {
		if strings.HasSuffix(name, "/") {
			allTooEarly := name < after && !strings.HasPrefix(after, name)
			noneHasPrefix := !strings.HasPrefix(name, prefix) && !strings.HasPrefix(prefix, name)
			if allTooEarly || noneHasPrefix {
				continue
			}
			if more, err := d.list(ctx, name, prefix, after, yield); err != nil || !more {
				return false, err
			}
			continue
		}
		if name <= after || !strings.HasPrefix(name, prefix) {
			continue
		}
		info, err := os.Stat(d.path(name))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return false, err
		}
		if info.Mode().IsRegular() && !yield(Info{Name: name, Size: info.Size(), Changed: info.ModTime()}, nil) {
			return false, nil
		}
	}
	return true, nil
}

func (d *directory) Delete(_ context.Context, name string) error {
	if err := checkName(name); err != nil {
		return err
	}
	path := d.path(name)
	if err := os.Remove(path); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return d.wrapError("delete", name, err)
	}
	dir := filepath.Dir(path)
	for dir != d.root && os.Remove(dir) == nil { // remove the parent directories that have become empty
		dir = filepath.Dir(dir)
	}
	if err := syncDirectory(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return d.wrapError("delete", name, err)
	}
	return nil
}
