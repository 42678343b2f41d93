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
	"proto/wire":            {},
	"proto/creds":           {},
	"proto/admin/v1":        {},
	"proto/log/v1":          {},
	"archive":               {"proto/wire"},
	"storage":               {},
	"objects":               {},
	"backup":                {"archive", "objects", "client/go", "proto/wire", "proto/admin/v1", "internal/keycopy", "internal/inflight"},
	"auth":                  {"proto/wire", "proto/creds"},
	"auth/ca":               {"proto/creds"},
	"raft":                  {"storage", "proto/wire"},
	"cluster":               {"internal/definitions", "raft", "storage", "proto/wire", "proto/creds", "auth"},
	"consumers":             {"proto/wire"},
	"forecast":              {},
	"broker":                {"internal/definitions", "internal/errorinfo", "objects", "archive", "consumers", "forecast", "cluster", "raft", "storage", "proto/wire", "proto/creds", "proto/admin/v1", "proto/log/v1", "auth", "auth/ca", "client/go", "internal/diagnose", "internal/catchup", "internal/problem", "internal/importnames", "internal/yamlfile", "internal/impact", "internal/units", "internal/recordjson", "internal/kafkarecord", "internal/saved", "internal/kafkatopic", "internal/natssize", "internal/timeline", "internal/streamsettings"},
	"client/go":             {"proto/wire", "proto/creds", "internal/bearer"},
	"client/go/grpcbalance": {"proto/wire", "proto/log/v1", "internal/bearer"},
	"client/go/admin":       {"internal/errorinfo", "client/go", "proto/wire", "proto/admin/v1", "proto/log/v1", "internal/streamsettings"},
	"client/go/oteltrace":   {"client/go"},
	"cmd":                   {"*"},
	"test":                  {"*"},
	"bench":                 {"*"},
	"docs/examples":         {"client/go", "client/go/admin", "client/go/oteltrace", "proto/log/v1"},
	"deploy":                {}, // the files that `tidewire generate` writes
	"internal":              {}, // its packages import only the standard library
	"internal/prose":        {},
	"internal/issuertest":   {},
	"internal/bearer":       {"proto/wire", "proto/creds"},
	"internal/problem":      {},
	"internal/units":        {},
	"internal/errorinfo":    {"proto/wire"},
	"internal/keycopy":      {"proto/wire"},
	"internal/natssize":     {"proto/wire"},
	"internal/catchup":      {"proto/admin/v1"},
	"internal/inflight":     {"proto/admin/v1"},
	"internal/saved":        {"consumers", "proto/wire", "internal/importnames"},
	"internal/yamlfile":     {},
	"internal/impact":       {"client/go", "proto/admin/v1", "proto/wire"},
	"internal/importnames":  {"client/go", "proto/wire"},
	"internal/recordjson":   {"client/go", "proto/wire"},
	"internal/kafkarecord":  {"proto/wire"},
	"internal/definitions":  {"proto/wire"},
	"internal/kafkatopic":   {"proto/wire"},
	"internal/diagnose":     {"internal/units", "cluster", "consumers", "proto/admin/v1", "proto/wire", "internal/catchup", "internal/problem", "internal/kafkatopic", "internal/timeline"},
	"internal/timeline":     {"proto/creds", "proto/wire"},

	"internal/streamsettings": {"internal/units", "proto/admin/v1", "proto/wire"},
}

// leaves are rooms that import only the standard library. Every room may import them.
var leaves = []string{"internal", "internal/prose"}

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
	cmd.Dir = "../.."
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
		if room, ours := roomOf(p.ImportPath); ours && !slices.Contains([]string{"client/go", "proto/wire", "proto/creds", "internal", "internal/bearer"}, room) {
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
