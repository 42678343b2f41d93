package main

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/text/problem"
)

// The pods of the Helm chart have no shell to find their name. deploy/helm/test.sh runs the command on a host that is a node.
func TestCanStopSelf(t *testing.T) {
	host, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), true))
	c.fails(problem.ExitUsage, []string{"cluster", "can-stop", "self"}, fmt.Sprintf("%q is neither the number nor the address", host))
}

// The pods of the Helm chart stop waiting when the name of their service does not resolve. Of several names, another may answer soon.
func TestCanStopUnknownName(t *testing.T) {
	for _, x := range []struct {
		node, server string
		waits        bool
	}{
		{"1", "gone.invalid:7421", false},
		{"tidewire-1", "gone.invalid:7421", false},
		{"1", "gone.invalid:7421,lost.invalid:7421", true},
	} {
		r := newCLI(t, nil).run("cluster", "can-stop", x.node, "--wait=1s", "--server", x.server)
		if r.code != 1 || strings.Contains(r.err, "waiting:") != x.waits {
			t.Errorf("%+v: exit code %d\n%s", x, r.code, r.err)
		}
	}
}
