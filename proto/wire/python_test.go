//go:build python

package wire

import (
	"os"
	"os/exec"
	"testing"
)

// The Python examples were written from the document alone. They must read and
// write the vectors too, so that a second implementation agrees with this one.
func TestPythonExamples(t *testing.T) {
	cmd := exec.Command("python3", "-W", "error", "-m", "unittest", "discover", "-s", "../../docs/examples/python", "-p", "test_*.py")
	cmd.Env = append(os.Environ(), "PYTHONDONTWRITEBYTECODE=1")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
