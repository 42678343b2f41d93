package compat

import (
	"compress/gzip"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/test/harness"
)

// newCall matches a call that a gRPC service has gained. The generated client is an interface, so apidiff counts the call as a break.
var newCall = regexp.MustCompile(`^- \./proto/\w+/v1\.\w+ServiceClient\.\w+: added$`)

// newVersion begins the line about the one constant that each release has to change.
const newVersion = "- ./broker.Version: value changed"

// TestGoAPI: apidiff finds no change that breaks a program written against a released build.
func TestGoAPI(t *testing.T) {
	t.Parallel()
	apidiff := func(args ...string) string {
		return harness.Command{Args: append([]string{"go", "run", "golang.org/x/exp/cmd/apidiff", "-m"}, args...), Timeout: 10 * time.Minute}.Run(t)
	}
	current := filepath.Join(t.TempDir(), "current")
	apidiff("-w", current, "github.com/tidewire/tidewire")
	for _, release := range releases {
		released := filepath.Join(t.TempDir(), release)
		api, err := io.ReadAll(unzip(t, release+".api.gz"))
		if err == nil {
			err = os.WriteFile(released, api, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(apidiff("-incompatible", released, current)) {
			if line = strings.TrimSpace(line); !newCall.MatchString(line) && !strings.HasPrefix(line, newVersion) {
				t.Errorf("this breaks programs written against %s: %s", release, line)
			}
		}
	}
}

// unzip opens a compressed file in testdata.
func unzip(t *testing.T, name string) io.Reader {
	t.Helper()
	f, err := os.Open(filepath.Join("testdata", name))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	r, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	return r
}
