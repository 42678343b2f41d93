package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// edit changes a copy of a source file. It keeps the numbers of the lines, so that stack traces match the original.
type edit struct {
	file     string // relative to the root that overlay.add gets
	old, new string // without old, new is the text of a new file
	times    int    // how often the file must contain old; 0 means once
}

// atStart inserts code at the start of the function with this signature.
func atStart(file, signature, code string) edit {
	return edit{file: file, old: "func " + signature + " {", new: "func " + signature + " { " + code + ";"}
}

// overlay has the changed texts of files by their paths, for `go test -overlay`. The files themselves stay as they are.
type overlay map[string]string

// add applies edits to the files below root. It fails if a file is not as an edit expects.
func (o overlay) add(root string, edits []edit) error {
	for _, e := range edits {
		path := filepath.Join(root, e.file)
		if e.old == "" {
			o[path] = e.new
			continue
		}
		if _, ok := o[path]; !ok {
			text, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			o[path] = string(text)
		}
		if got, want := strings.Count(o[path], e.old), max(e.times, 1); got != want {
			return fmt.Errorf("%s contains %q %d times, not %d", path, e.old, got, want)
		}
		o[path] = strings.ReplaceAll(o[path], e.old, e.new)
	}
	return nil
}

// write writes the overlay into dir, and returns the value for the flag -overlay.
func (o overlay) write(dir string) (string, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	replace := make(map[string]string)
	for path, text := range o {
		replace[path] = filepath.Join(dir, strings.ReplaceAll(path, "/", "_")+".txt")
		if err := os.WriteFile(replace[path], []byte(text), 0o644); err != nil {
			return "", err
		}
	}
	index, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, "overlay.json")
	return path, os.WriteFile(path, index, 0o644)
}
