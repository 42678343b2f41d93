//go:build !race

// Package layout tests the structure of the module: which package may import which, and which packages are public.
package layout

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/tidewire/tidewire"

// listed is a package as go list prints it. Paths within the module are relative to its root.
type listed struct {
	ImportPath   string
	Name         string
	GoFiles      []string
	Imports      []string
	XTestImports []string
	Standard     bool
	Module       *struct{ Path string }
}

// list runs go list on the module with args, which are flags and patterns.
func list(t *testing.T, args ...string) []listed {
	t.Helper()
	// Without a list of fields, go list also finds out which packages are stale, and for that it reads all their files.
	const fields = "ImportPath,Name,GoFiles,Imports,XTestImports,Standard,Module"
	cmd := exec.Command("go", append([]string{"list", "-json=" + fields, "-tags", "faults,python,long,nightly,sim"}, args...)...)
	cmd.Dir = "../../.."
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list %s: %v\n%s", strings.Join(args, " "), err, &stderr)
	}
	out = bytes.ReplaceAll(out, []byte(`"`+module+"/"), []byte(`"./`))
	var packages []listed
	for dec := json.NewDecoder(bytes.NewReader(out)); ; {
		var p listed
		err := dec.Decode(&p)
		if errors.Is(err, io.EOF) {
			return packages
		}
		if err != nil {
			t.Fatal(err)
		}
		packages = append(packages, p)
	}
}

// within reports whether path is one of the folders, or below one.
func within(path string, folders ...string) bool {
	return slices.ContainsFunc(folders, func(folder string) bool { return path == folder || strings.HasPrefix(path, folder+"/") })
}
