package serve

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/prose"
)

const (
	demoFileBytes = 4 << 20 // a larger file is unlikely to be source code or a document
	demoTextBytes = 64 << 20
	demoLineBytes = 1_000_000 // a line of this size certainly fits into a record
)

// demoText is what the demo publishes: a file of lines, and how often it was published.
type demoText struct {
	path   string
	files  int
	named  string // the source, unless that is the directory
	lines  uint64
	bytes  int64
	passes uint64
}

func (t *demoText) String() string {
	what := prose.Plural(t.lines, "line") + ", " + prose.Size(t.bytes)
	if t.named != "" {
		return what + " of " + t.named
	}
	return fmt.Sprintf("%s of %s in this directory", what, prose.Plural(t.files, "text file"))
}

func (t *demoText) records() uint64 { return t.lines * t.passes }

// collectText writes the demo's text to the file path. The text is the file name, or all text files in the current
// directory if name is empty.
func collectText(name, path string) (*demoText, error) {
	t := &demoText{path: path, named: name}
	out, err := os.Create(path)
	if err != nil {
		return nil, err
	}
	defer out.Close()
	if name != "" {
		err = checkLineLengths(name)
		if err == nil {
			err = t.add(out, name)
		}
	} else {
		err = t.addAll(out)
	}
	if err != nil {
		return nil, err
	}
	if t.lines == 0 {
		return nil, errors.New("there is not one line")
	}
	return t, out.Close()
}

// add appends one file; its last line gets a newline if it has none.
func (t *demoText) add(out io.Writer, name string) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	count := &lineCounter{w: out}
	if _, err := io.Copy(count, f); err != nil {
		return err
	}
	if count.bytes > 0 && count.last != '\n' {
		if _, err := count.Write([]byte{'\n'}); err != nil {
			return err
		}
	}
	t.files++
	t.lines += count.lines
	t.bytes += count.bytes
	return nil
}

type lineCounter struct {
	w     io.Writer
	lines uint64
	bytes int64
	last  byte
}

func (c *lineCounter) Write(b []byte) (int, error) {
	n, err := c.w.Write(b)
	if n > 0 {
		c.lines += uint64(bytes.Count(b[:n], []byte{'\n'}))
		c.bytes += int64(n)
		c.last = b[n-1]
	}
	return n, err
}

// addAll appends the text files of the current directory, up to about demoTextBytes. Without any, it appends Tidewire's
// own help.
func (t *demoText) addAll(out io.Writer) error {
	names, err := trackedFiles()
	if err != nil || len(names) == 0 {
		names, err = allFiles()
		if err != nil {
			return err
		}
	}
	for _, name := range names {
		if t.bytes >= demoTextBytes {
			break
		}
		if isText(name) {
			if err := t.add(out, name); err != nil {
				return err
			}
		}
	}
	if t.lines == 0 {
		return t.addOwn(out)
	}
	return nil
}

// addOwn appends the texts of tidewire explain, which every binary has.
func (t *demoText) addOwn(out io.Writer) error {
	count := &lineCounter{w: out}
	for _, e := range explain.All() {
		if _, err := fmt.Fprintf(count, "%s %s\n%s\n%s\n", e.ID, e.Name, e.Cause, e.Remedy); err != nil {
			return err
		}
	}
	t.named = "Tidewire's own help"
	t.lines = count.lines
	t.bytes = count.bytes
	return nil
}

// trackedFiles returns the files that git tracks in the current directory.
func trackedFiles() ([]string, error) {
	out, err := exec.Command("git", "ls-files", "-z").Output()
	if err != nil {
		return nil, err
	}
	return strings.FieldsFunc(string(out), func(r rune) bool { return r == 0 }), nil
}

// allFiles returns all regular files below the current directory, except those in hidden directories.
func allFiles() (names []string, err error) {
	err = filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return nil //nolint:nilerr // skip what cannot be read
		case d.IsDir() && path != "." && strings.HasPrefix(d.Name(), "."):
			return fs.SkipDir
		case d.Type().IsRegular():
			names = append(names, path)
		}
		return nil
	})
	return names, err
}

// isText reports whether a file is text that the demo can publish. As in git, a text has no zero byte at its beginning.
func isText(name string) bool {
	info, err := os.Lstat(name)
	if err != nil || !info.Mode().IsRegular() || info.Size() > demoFileBytes {
		return false
	}
	f, err := os.Open(name)
	if err != nil {
		return false
	}
	defer f.Close()
	head, err := io.ReadAll(io.LimitReader(f, 8000))
	return err == nil && len(head) > 0 && bytes.IndexByte(head, 0) < 0 && checkLineLengths(name) == nil
}

// checkLineLengths returns an error if a line of the file is too long for a record.
func checkLineLengths(name string) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	l := cli.NewLineReader(f, demoLineBytes)
	for {
		if _, err := l.Next(); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return fmt.Errorf("line %s: %w", prose.Count(l.Line), err)
		}
	}
}

// feed writes the text to w. With repeat, it repeats the text until there are demoRecords lines or demoTime is over.
func (t *demoText) feed(w io.Writer, repeat bool) error {
	began := time.Now()
	for {
		f, err := os.Open(t.path)
		if err != nil {
			return err
		}
		_, err = io.Copy(w, f)
		err = errors.Join(err, f.Close())
		if err != nil {
			return err
		}
		t.passes++
		if !repeat || t.records() >= demoRecords || time.Since(began) > demoTime {
			return nil
		}
	}
}
