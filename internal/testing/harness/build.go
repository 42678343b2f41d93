package harness

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// Variant is a way to build the binary.
type Variant string

// The variants.
const (
	// Plain is the binary that users run. If the tests run under the race detector, so does the node.
	Plain Variant = "plain"
	// NoSync never calls fsync. Tests use it to show that they can detect lost records.
	NoSync Variant = "nosync"
)

type built struct {
	once sync.Once
	path string
	err  error
}

var (
	buildDir = sync.OnceValues(func() (string, error) { return os.MkdirTemp("", "tidewire-build-") })
	buildsMu sync.Mutex
	builds   = make(map[Variant]*built)
)

// Binary builds the variant if this run has not built it yet, and returns its path.
func Binary(t testing.TB, v Variant) string {
	t.Helper()
	buildsMu.Lock()
	b := builds[v]
	if b == nil {
		b = new(built)
		builds[v] = b
	}
	buildsMu.Unlock()
	b.once.Do(func() { b.path, b.err = build(v) })
	if b.err != nil {
		t.Fatalf("build %s: %v", v, b.err)
	}
	return b.path
}

func build(v Variant) (string, error) {
	dir, err := buildDir()
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, "tidewire-"+string(v))
	args := []string{"build", "-o", path}
	if v == NoSync {
		args = append(args, "-tags", "tidewire_nosync")
	}
	if RaceDetector {
		args = append(args, "-race")
	}
	root, err := Root()
	if err != nil {
		return "", err
	}
	dependOnSources(root)
	cmd := exec.Command("go", append(args, "./cmd/tidewire")...)
	cmd.Dir = root
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("go %s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return path, nil
}

// dependOnSources keeps go test from reusing a result after the binary's sources have changed. Its cache knows nothing of
// child processes, but it does note the entries of each directory that a test reads.
func dependOnSources(root string) {
	_ = filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err == nil && path != root && d.IsDir() && slices.Contains([]string{".git", "build", "node_modules"}, d.Name()) {
			return fs.SkipDir
		}
		return nil // go build reports a source that cannot be read
	})
}

// Release returns the path of the program of an earlier commit. The first call builds it and keeps it in
// build/releases/. It needs the history of the repository.
func Release(t testing.TB, commit string) string {
	t.Helper()
	root, err := Root()
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(root, "build", "releases", commit, "tidewire")
	if _, err := os.Stat(path); err == nil {
		return path
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	source := t.TempDir()
	for _, args := range [][]string{
		{"git", "archive", "--output", filepath.Join(source, "source.tar"), commit},
		{"tar", "-xf", filepath.Join(source, "source.tar"), "-C", source},
		{"go", "-C", source, "build", "-o", path + ".new", "./cmd/tidewire"},
		{"mv", path + ".new", path},
	} {
		Command{Args: args, Timeout: buildTimeout}.Run(t)
	}
	return path
}

// buildTimeout is the longest that a command of Release may take. With an empty cache, the build compiles all modules.
const buildTimeout = 10 * time.Minute

// Root is the directory of the module.
func Root() (string, error) {
	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}
	for {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir, nil
		}
		up := filepath.Dir(dir)
		if up == dir {
			return "", fmt.Errorf("no go.mod above the working directory")
		}
		dir = up
	}
}
