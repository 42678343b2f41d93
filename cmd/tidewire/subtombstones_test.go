//go:build !race

package main

import (
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker"
)

// Only a read that may continue an earlier one is told of an old gap in a bucket.
func TestSubTellsOfTombstonesOnlyIfItContinues(t *testing.T) {
	t.Parallel()
	p := &patient{shell: newCLI(t, nil)}
	p.grow(1)
	p.restart(func(c *broker.Config) { c.Clock = func() time.Time { return time.Now().Add(-48 * time.Hour) } })
	p.do("kv create users", "kv put users a 0", "pub users.quiet --key b 1", "kv put users gone 2", "kv put users c 3",
		"stream purge users --key gone --yes")
	p.restart(func(c *broker.Config) { c.Clock = nil })
	p.do("kv put users d 4")

	for _, line := range []string{"users.quiet --last 1", "users.quiet --from last", "users.> --from 1 --until 1"} {
		if got := p.ok(strings.Fields("sub --no-follow " + line)...); got != "1\n" {
			t.Errorf("sub %s prints %q", line, got)
		}
	}
	p.mentions("sub users --from 1 --no-follow", "^ 3 4 $ missing:")
}
