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

// TestGoAPI: apidiff finds no change that breaks a program written against a released build.
func TestGoAPI(t *testing.T) {
	t.Parallel()
	released := filepath.Join(t.TempDir(), "released")
	api, err := io.ReadAll(unzip(t, "eb67400.api.gz"))
	if err == nil {
		err = os.WriteFile(released, api, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	apidiff := harness.Command{Args: []string{"go", "run", "golang.org/x/exp/cmd/apidiff", "-m", "-incompatible", released, "github.com/tidewire/tidewire"}, Timeout: 10 * time.Minute}
	for line := range strings.Lines(apidiff.Run(t)) {
		if line = strings.TrimSpace(line); !newCall.MatchString(line) {
			t.Errorf("this breaks programs written against eb67400: %s", line)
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
