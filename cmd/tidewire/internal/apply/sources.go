package apply

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/applyplan"
)

// sources are the files that the arguments of -f stand for.
type sources struct {
	files      []applyplan.Source
	opened     []os.FileInfo // the files read so far, so that none is read twice
	subfolders []string      // subfolders that have YAML files, but were not read
}

// readSources reads the named files and folders. For the name "-" it reads in, which is standard input.
func readSources(in io.Reader, names []string) (*sources, error) {
	s := new(sources)
	for _, name := range names {
		var err error
		switch {
		case name == "-":
			err = s.read("standard input", in)
		case isFolder(name):
			err = s.readFolder(name)
		default:
			err = s.readFile(name)
		}
		if err != nil {
			return nil, err
		}
	}
	s.subfolders = slices.DeleteFunc(s.subfolders, func(folder string) bool {
		return slices.ContainsFunc(names, func(name string) bool { return sameFile(name, folder) })
	})
	return s, nil
}

// readFolder reads the YAML files of a folder, ordered by name. It follows links and skips hidden names. So it reads each
// file of a Kubernetes volume once: they are links into a hidden folder.
func (s *sources) readFolder(folder string) error {
	entries, err := os.ReadDir(folder)
	if err != nil {
		return err
	}
	empty := true
	for _, e := range entries {
		name := filepath.Join(folder, e.Name())
		switch {
		case isHidden(name):
		case isFolder(name):
			if hasYAML(name) {
				s.subfolders = append(s.subfolders, name)
			}
		case isYAML(name):
			empty = false
			if err := s.readFile(name); err != nil {
				return err
			}
		}
	}
	if empty { // a volume that is not mounted must not cause pruning
		return fmt.Errorf("the folder %s has no .yaml or .yml file: hidden files and subfolders do not count", folder)
	}
	return nil
}

// readFile reads a file, unless a link or another -f has led to it before.
func (s *sources) readFile(name string) error {
	file, err := os.Open(name)
	if err != nil {
		return err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil || slices.ContainsFunc(s.opened, func(other os.FileInfo) bool { return os.SameFile(info, other) }) {
		return err
	}
	s.opened = append(s.opened, info)
	return s.read(name, file)
}

func (s *sources) read(name string, in io.Reader) error {
	b, err := io.ReadAll(io.LimitReader(in, applyplan.MaxFileBytes+1))
	s.files = append(s.files, applyplan.Source{Name: name, Text: b})
	return err
}

// hasYAML reports whether a folder or one below it has a YAML file that is not hidden.
func hasYAML(folder string) bool {
	entries, _ := os.ReadDir(folder) // one that cannot be read, such as lost+found, has none
	return slices.ContainsFunc(entries, func(e os.DirEntry) bool {
		name := filepath.Join(folder, e.Name())
		if e.IsDir() {
			return !isHidden(name) && hasYAML(name)
		}
		return !isHidden(name) && isYAML(name)
	})
}

func isHidden(name string) bool { return strings.HasPrefix(filepath.Base(name), ".") }

func isYAML(name string) bool {
	extension := strings.ToLower(filepath.Ext(name))
	return extension == ".yaml" || extension == ".yml"
}

func isFolder(name string) bool {
	info, err := os.Stat(name)
	return err == nil && info.IsDir()
}

func sameFile(a, b string) bool {
	first, errFirst := os.Stat(a)
	second, errSecond := os.Stat(b)
	return errFirst == nil && errSecond == nil && os.SameFile(first, second)
}
