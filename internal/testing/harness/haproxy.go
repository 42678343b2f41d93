package harness

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
)

// StartHAProxy runs HAProxy with a configuration until the test ends. wrapper is as in Config. It does not wait until
// HAProxy listens.
func StartHAProxy(t testing.TB, wrapper []string, config string) {
	t.Helper()
	if _, err := exec.LookPath("haproxy"); err != nil {
		t.Fatal("the test needs haproxy: install the package haproxy")
	}
	file := filepath.Join(t.TempDir(), "haproxy.cfg")
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	args := slices.Concat(wrapper, []string{"haproxy", "-db", "-f", file})
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Stderr = t.Output()
	Background(t, cmd)
}
