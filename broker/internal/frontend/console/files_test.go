package console

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func read(t *testing.T, name string) string {
	t.Helper()
	b, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// `make console` notes the hashes of its sources and results in dist.sum. So Go alone can find a source that was changed without a new build,
// and a result that was changed by hand.
func TestDistMatchesSources(t *testing.T) {
	names := []string{"ui/build.js", "ui/package.json", "ui/package-lock.json"}
	for _, dir := range []string{"ui/src", "dist"} {
		if err := fs.WalkDir(os.DirFS("."), dir, func(name string, entry fs.DirEntry, err error) error {
			if err == nil && !entry.IsDir() {
				names = append(names, name)
			}
			return err
		}); err != nil {
			t.Fatal(err)
		}
	}
	noted := slices.Collect(strings.Lines(read(t, "dist.sum")))
	for _, name := range names {
		if !slices.Contains(noted, fmt.Sprintf("%x  %s\n", sha256.Sum256([]byte(read(t, name))), name)) {
			t.Errorf("%s is new or has changed: run `make console`", name)
		}
		if strings.HasPrefix(name, "dist/") && contentTypes[path.Ext(name)] == "" {
			t.Errorf("%s has no type: add it to types", name)
		}
	}
	if len(noted) != len(names) {
		t.Errorf("dist.sum has %d files, and there are %d: run `make console`", len(noted), len(names))
	}
}

// The lock file must work with any registry.
func TestLockFileNamesNoRegistry(t *testing.T) {
	if found := regexp.MustCompile(`"resolved":.*`).FindString(read(t, "ui/package-lock.json")); found != "" {
		t.Errorf("ui/package-lock.json has %s: run npm in ui, where .npmrc leaves these addresses out", found)
	}
}
