//go:build long && !race

package main

import (
	"strings"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/record/recordjson"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/proto/wire"
)

// The longest line that sub --json prints can be published again. A longer one is not read to its end.
func TestPubLongestJSONLine(t *testing.T) {
	to := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	to.ok("stream", "create", "files", "--max-record-bytes", "16MiB")
	value := strings.Repeat("\x01", wire.MaxRecord)
	to.typing(value).ok("pub", "files", "--whole")
	to.typing(to.ok("sub", "files", "--no-follow", "--json")).ok("pub", "--from-json")
	if got := to.ok("sub", "files", "--no-follow", "--format", "%v"); got != value+value {
		t.Errorf("the stream has %d bytes", len(got))
	}
	to.typing(strings.Repeat(" ", recordjson.MaxLineBytes+1)).fails(problem.ExitError, []string{"pub", "--from-json"}, "error TW-6039: ", "line 1 is not a record", "longer than")
}
