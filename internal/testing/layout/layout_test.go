//go:build !race

// Package layout tests the structure of the module: which package may import which, and which packages a program
// gets when it imports the client.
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

// rooms lists which other rooms each room may import. "*" allows all. A package belongs to the room with the longest matching path.
// Packages of the same room may import each other.
var rooms = map[string][]string{
	"proto/wire":                   {},
	"internal/auth/creds":          {},
	"proto/admin/v1":               {},
	"proto/log/v1":                 {},
	"archive":                      {"proto/wire"},
	"storage":                      {},
	"objects":                      {},
	"backup":                       {"archive", "objects", "client/go", "proto/wire", "proto/admin/v1", "internal/backup/keycopy", "internal/backup/inflight"},
	"auth":                         {"proto/wire", "internal/auth/creds"},
	"auth/ca":                      {"internal/auth/creds"},
	"raft":                         {"storage", "proto/wire"},
	"cluster":                      {"internal/catalog/definitions", "raft", "storage", "proto/wire", "internal/auth/creds", "auth"},
	"consumers":                    {"proto/wire"},
	"forecast":                     {},
	"broker":                       {"internal/catalog/definitions", "internal/text/errorinfo", "objects", "archive", "consumers", "forecast", "cluster", "raft", "storage", "proto/wire", "internal/auth/creds", "proto/admin/v1", "proto/log/v1", "auth", "auth/ca", "client/go", "internal/diagnose", "internal/diagnose/catchup", "internal/text/problem", "internal/interop/importnames", "internal/text/yamlfile", "internal/catalog/impact", "internal/text/units", "internal/record/recordjson", "internal/interop/kafkarecord", "internal/backup/saved", "internal/interop/kafkatopic", "internal/interop/natssize", "internal/timeline", "internal/catalog/streamsettings"},
	"client/go":                    {"proto/wire", "internal/auth/creds", "internal/auth/bearer"},
	"client/go/grpcbalance":        {"proto/wire", "proto/log/v1", "internal/auth/bearer"},
	"client/go/admin":              {"internal/text/errorinfo", "client/go", "proto/wire", "proto/admin/v1", "proto/log/v1", "internal/catalog/streamsettings"},
	"client/go/oteltrace":          {"client/go"},
	"cmd":                          {"*"},
	"test":                         {"*"},
	"bench":                        {"*"},
	"docs/examples":                {"client/go", "client/go/admin", "client/go/oteltrace", "proto/log/v1"},
	"deploy":                       {}, // the files that `tidewire generate` writes
	"internal":                     {}, // its packages import only the standard library
	"internal/text/prose":          {},
	"internal/testing/issuertest":  {},
	"internal/auth/bearer":         {"proto/wire", "internal/auth/creds"},
	"internal/text/problem":        {},
	"internal/text/units":          {},
	"internal/text/errorinfo":      {"proto/wire"},
	"internal/backup/keycopy":      {"proto/wire"},
	"internal/interop/natssize":    {"proto/wire"},
	"internal/diagnose/catchup":    {"proto/admin/v1"},
	"internal/backup/inflight":     {"proto/admin/v1"},
	"internal/backup/saved":        {"consumers", "proto/wire", "internal/interop/importnames"},
	"internal/text/yamlfile":       {},
	"internal/catalog/impact":      {"client/go", "proto/admin/v1", "proto/wire"},
	"internal/interop/importnames": {"client/go", "proto/wire"},
	"internal/record/recordjson":   {"client/go", "proto/wire"},
	"internal/interop/kafkarecord": {"proto/wire"},
	"internal/catalog/definitions": {"proto/wire"},
	"internal/interop/kafkatopic":  {"proto/wire"},
	"internal/diagnose":            {"internal/text/units", "cluster", "consumers", "proto/admin/v1", "proto/wire", "internal/diagnose/catchup", "internal/text/problem", "internal/interop/kafkatopic", "internal/timeline"},
	"internal/timeline":            {"internal/auth/creds", "proto/wire"},

	"internal/catalog/streamsettings": {"internal/text/units", "proto/admin/v1", "proto/wire"},
}

// leaves are rooms that import only the standard library. Every room may import them.
var leaves = []string{"internal", "internal/text/prose"}

// unimportable are rooms that no other room imports. One exception: cmd imports bench, for the command `tidewire bench`.
var unimportable = []string{"cmd", "test", "bench", "docs/examples"}

type listed struct {
	ImportPath     string
	Name           string
	Dir            string
	GoFiles        []string
	IgnoredGoFiles []string
	Imports        []string
	TestImports    []string
	XTestImports   []string
	Standard       bool
	Module         *struct{ Path string }
}

// list runs go list on the module with args, which are flags and patterns.
func list(t *testing.T, args ...string) []listed {
	t.Helper()
	// Without a list of fields, go list also finds out which packages are stale, and for that it reads all their files.
	const fields = "ImportPath,Name,Dir,GoFiles,IgnoredGoFiles,Imports,TestImports,XTestImports,Standard,Module"
	cmd := exec.Command("go", append([]string{"list", "-json=" + fields}, args...)...)
	cmd.Dir = "../../.."
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list %s: %v\n%s", strings.Join(args, " "), err, &stderr)
	}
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

// within reports whether path is dir or below it.
func within(path, dir string) bool { return path == dir || strings.HasPrefix(path, dir+"/") }

// roomOf returns the room of a package. ok is false for packages of other modules.
func roomOf(path string) (room string, ok bool) {
	rest, ok := strings.CutPrefix(path, module+"/")
	if !ok {
		return "", path == module
	}
	for name := range rooms {
		if within(rest, name) && len(name) > len(room) {
			room = name
		}
	}
	return room, true
}

func TestImports(t *testing.T) {
	for _, p := range list(t, "-tags", "faults,python,long,nightly", "./...") {
		room, _ := roomOf(p.ImportPath)
		if room == "" {
			t.Errorf("%s belongs to no room: add it to rooms", p.ImportPath)
			continue
		}
		for _, imported := range p.Imports {
			other, ours := roomOf(imported)
			may := rooms[room]
			switch {
			case !ours || other == room && room != "internal":
			case slices.Contains(leaves, other):
			case room == "cmd" && other == "bench":
			case slices.Contains(unimportable, other):
				t.Errorf("%s imports %s: no other room may import %s", p.ImportPath, imported, strings.Join(unimportable, ", "))
			case !slices.Contains(may, "*") && !slices.Contains(may, other):
				t.Errorf("%s imports %s: %s may import only %v", p.ImportPath, imported, room, may)
			}
		}
		// Tests may import any room except these. A test that needs a whole node belongs in test/ or broker/.
		for _, imported := range slices.Concat(p.TestImports, p.XTestImports) {
			if other, ours := roomOf(imported); ours && other != room && slices.Contains(unimportable, other) {
				t.Errorf("a test of %s imports %s: no other room may import %s", p.ImportPath, imported, strings.Join(unimportable, ", "))
			}
		}
	}
}

// TestInternalIsALeaf: the leaves serve every room, so they import only the standard library.
func TestInternalIsALeaf(t *testing.T) {
	for _, p := range list(t, "./internal/...") {
		if room, _ := roomOf(p.ImportPath); !slices.Contains(leaves, room) {
			continue
		}
		for _, imported := range p.Imports {
			if first, _, _ := strings.Cut(imported, "/"); strings.Contains(first, ".") {
				t.Errorf("%s imports %s: a package below internal/ without a room of its own may import only the standard library", p.ImportPath, imported)
			}
		}
	}
}

// TestClientDependencies: a program that imports the client gets the client, the codec, the credentials and a zstd library, but no code of the
// server.
func TestClientDependencies(t *testing.T) {
	allowed := []string{module, "github.com/klauspost/compress"}
	for _, p := range list(t, "-deps", "./client/go") {
		if p.Standard {
			continue
		}
		if p.Module == nil || !slices.Contains(allowed, p.Module.Path) {
			t.Errorf("the client adds %s to the programs that import it", p.ImportPath)
		}
		if room, ours := roomOf(p.ImportPath); ours && !slices.Contains([]string{"client/go", "proto/wire", "internal/auth/creds", "internal", "internal/auth/bearer"}, room) {
			t.Errorf("the client adds %s to the programs that import it", p.ImportPath)
		}
	}
}

// TestRaftLibrary: only raft/ imports hashicorp/raft, so that another library can replace it.
func TestRaftLibrary(t *testing.T) {
	for _, p := range list(t, "-tags", "faults,python,nightly", "./...") {
		if room, _ := roomOf(p.ImportPath); room == "raft" {
			continue
		}
		for _, imported := range slices.Concat(p.Imports, p.TestImports, p.XTestImports) {
			if strings.HasPrefix(imported, "github.com/hashicorp/raft") {
				t.Errorf("%s imports %s: only raft/ may import it", p.ImportPath, imported)
			}
		}
	}
}
