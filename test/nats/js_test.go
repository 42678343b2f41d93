package accept

import (
	"os"
	"os/exec"
	"testing"
)

// TestJavaScript runs the JavaScript client. It needs npm.
func TestJavaScript(t *testing.T) {
	for _, args := range [][]string{{"install", "--no-audit", "--no-fund"}, {"test"}} {
		c := exec.CommandContext(t.Context(), "npm", args...)
		c.Dir, c.Env = "js", append(os.Environ(), "ACCEPT_URL="+url)
		if out, err := c.CombinedOutput(); err != nil {
			t.Fatalf("npm %s: %v\n%s", args[0], err, out)
		}
	}
}
