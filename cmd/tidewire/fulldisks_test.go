//go:build long && !race

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
)

// The node that the commands ask has room, so its own health does not tell the cause.
func TestCommandsNameFullFollowers(t *testing.T) {
	t.Parallel()
	p := &patient{shell: newCLI(t, nil)}
	p.grow(3)
	p.do("stream create a", "pub a x", "kv create k", "kv put k x 1", "sub a --as old --from first --count 1")
	for _, i := range []int{1, 2} {
		clitest.StopNode(t, p.nodes[i])
		p.configs[i].MinFree = 1 << 60
		p.start(i)
	}
	const cause = "the disk is almost full on node 2 and node 3"
	waitFor(t, "a refusal", func() bool { return strings.Contains(p.run("pub", "a", "x", "--timeout", "3s").err, cause) })
	for _, line := range []string{"pub a x", "sub a --queue new", "consumer pause old", "consumer rm old -y"} {
		if got := p.run(strings.Fields(line)...).err; !strings.Contains(got, "TW-4010") || !strings.Contains(got, cause) || strings.Contains(got, cli.Unsure) {
			t.Errorf("%s: %s", line, got)
		}
	}
	clitest.StopNode(t, p.nodes[2])
	waitFor(t, "an unknown outcome with its cause", func() bool {
		got := p.run("pub", "a", "x", "--timeout", "2s").err
		return strings.Contains(got, "may or may not be stored") && strings.Contains(got, "has a full disk")
	})
	file := filepath.Join(t.TempDir(), "new.yaml")
	if err := os.WriteFile(file, []byte("consumers:\n  new: {filter: a}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	waitFor(t, "an unknown outcome of kv rm", func() bool {
		return strings.Contains(p.run("kv", "rm", "k", "x", "--timeout", "3s").err, cli.Unsure)
	})
	// The catalog still has a majority, so consumers change, and their partitions follow later.
	p.says("consumer seek old first -y --timeout 1m", "consumer old continues at first")
	p.says("apply --timeout 1m -f "+file, "made 1 change")
}
