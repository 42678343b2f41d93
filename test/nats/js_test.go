package accept

import (
	"os"
	"os/exec"
	"testing"
)

// TestJavaScript runs the JavaScript client. It needs Node.js, and the packages that `npm ci` installs in js.
func TestJavaScript(t *testing.T) {
	c := exec.CommandContext(t.Context(), "node", "accept.mjs")
	c.Dir, c.Env = "js", append(os.Environ(), "ACCEPT_URL="+url)
	if out, err := c.CombinedOutput(); err != nil {
		t.Fatalf("%v (`make nats-js` installs the packages)\n%s", err, out)
	}
}
