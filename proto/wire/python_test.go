package wire

import (
	"os"
	"os/exec"
	"testing"
)

// The Python examples were written from the document alone. They must read and
// write the vectors too, so that a second implementation agrees with this one.
func TestPythonExamples(t *testing.T) {
	python, err := exec.LookPath("python3")
	if err != nil {
		if os.Getenv("CI") != "" {
			t.Fatal(err)
		}
		t.Log("python3 is missing, so only CI tests the examples")
		return
	}
	cmd := exec.Command(python, "-W", "error", "-m", "unittest", "discover", "-s", "../../docs/examples/python", "-p", "test_*.py")
	cmd.Env = append(os.Environ(), "PYTHONDONTWRITEBYTECODE=1")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
