//go:build !race

package main

import (
	"strings"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
)

// Each command that shows a number of records says "at most" if some in between may be gone, and only then.
func TestRecordCounts(t *testing.T) {
	t.Parallel()
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), true))
	c.ok("kv", "create", "compacted")
	for _, name := range []string{"complete", "erased", "expiring", "compacted"} {
		for _, subject := range []string{name, name + ".b", name} {
			c.ok("pub", subject, "x")
		}
	}
	c.ok("stream", "purge", "erased", "--subject", "erased.b", "--yes")
	c.ok("pub", "expiring", "x", "--ttl", "1h")
	backups := t.TempDir()
	c.ok("backup", "create", backups)
	c.ok("backup", "restore", backups, "--stream", "erased", "--as", "restored")

	for name, count := range map[string]string{"complete": "3", "erased": "at most 3", "expiring": "at most 4",
		"compacted": "at most 3", "restored": "at most 3"} {
		upperLimit := strings.HasPrefix(count, "at most")
		c.mentions("stream ls", name+".> 1 "+count+" ")
		c.mentions("stream show "+name, "records "+count+" on disk")
		c.mentions("why stream "+name, count+" records (")
		if got := c.ok("stream", "show", name, "--json"); strings.Contains(got, `"records_at_most": true`) != upperLimit {
			t.Errorf("%s has %s records, and its JSON is %s", name, count, got)
		}
	}
	c.mentions("stream edit complete --max-records 1", "about 2 of 3 records")
	c.mentions("stream edit erased --max-records 1", "about 2 of at most 3 records")
	c.typed = true
	c.typing("n\n").mentions("stream rm complete", "Its 3 records (")
	c.typing("n\n").mentions("stream rm erased", "Its records (at most 3; ")
}

// Of the four offsets that the consumer has lost, one had no record any more.
func TestLostRecordsLeaveOutErasedOnes(t *testing.T) {
	t.Parallel()
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), true))
	c.ok("stream", "create", "users")
	c.ok("consumer", "create", "audit", "--filter", "users", "--filter", "users.>")
	for _, subject := range []string{"users", "users.b", "users", "users"} {
		c.ok("pub", subject, "x")
	}
	c.ok("stream", "purge", "users", "--subject", "users.b", "--yes")
	c.ok("stream", "purge", "users", "--before", "next", "--yes")
	c.mentions("consumer show audit", "lost at most ")
	if got := c.run("why", "consumer", "audit").out; !strings.Contains(got, "lost") || strings.Contains(got, "has lost 4 records") {
		t.Errorf("why says: %s", got)
	}
}
