package main

import (
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
)

// What events prints as none can be given as none.
func TestNoneRemovesEveryLimit(t *testing.T) {
	t.Parallel()
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	c.says("stream create a")
	want := c.ok("export")
	c.says("stream edit a --max-age 1d --max-bytes 1GiB --max-records 1000 --max-record-bytes 2MiB --max-publish-rate 1MiB --yes")
	c.says("stream edit a --max-age none --max-bytes none --max-records none --max-record-bytes none --max-publish-rate none --tier-bytes none")
	if got := c.ok("export"); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	c.fails(2, []string{"stream", "edit", "a", "--max-records="}, "nothing to change")
	c.fails(2, []string{"stream", "edit", "a", "--replicas", "none"})
}
