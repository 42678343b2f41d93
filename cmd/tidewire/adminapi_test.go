package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/streamops"
	"github.com/tidewire/tidewire/internal/text/problem"
)

// A stream is changed, deleted, brought back with its records, and purged: on a real node.
func TestStreamLifecycle(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	var story strings.Builder
	step := func(args string) {
		r := c.run(strings.Fields(args)...)
		fmt.Fprintf(&story, "$ tidewire %s\n%s%s", args, scrub(r.out), scrub(r.err))
		if r.code != 0 {
			fmt.Fprintf(&story, "exit code %d\n", r.code)
		}
	}
	step("stream create orders --max-bytes 1GiB")
	step("pub orders hello")
	step("stream edit orders")
	step("stream edit orders --max-age 30d")
	step("stream edit orders --yes --max-age 30d --max-bytes 0 --add-subject returns.> --add-subject orders")
	step("stream edit orders --yes=other --max-records 5")
	step("stream edit orders --yes=orders --max-age none --max-records 5 -o json")
	step("stream edit orders --add-subject a..b")
	step("stream edit nope --max-bytes 1")
	step("stream ls --deleted")
	step("stream ls --deleted -o json")
	step("stream undelete orders")
	step("stream purge orders --yes")
	step("stream rm orders --yes")
	step("stream ls --deleted")
	step("stream ls --deleted --names")
	step("stream ls --deleted -o yaml")
	step("__complete stream undelete o")
	step("stream show orders")
	step("stream rm orders --yes")
	step("stream edit orders --yes --max-records 5")
	step("stream create returns")
	step("stream undelete orders")
	step("stream rm returns --yes --purge")
	step("stream undelete orders")
	step("sub orders --count 1")
	step("stream rm orders --yes -o json")
	step("stream purge orders")
	step("stream purge orders --yes")
	step("stream purge orders --yes")
	step("stream undelete orders -o json")
	step("stream purge")
	step("stream undelete orders --id 7")
	clitest.Golden(t, "lifecycle.txt", story.String())
}

// Of two deleted streams of one name the number says which; what confirms is the name all the same. Deleted streams say
// what they take on disk.
func TestDeletedOfOneName(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	for range 2 {
		c.ok("stream", "create", "s")
		c.ok("pub", "s", "hello")
		c.ok("stream", "rm", "s", "--yes")
	}
	var gone []streamops.StreamJSON
	if err := json.Unmarshal([]byte(c.ok("stream", "ls", "--deleted", "-o", "json")), &gone); err != nil || len(gone) != 2 {
		t.Fatalf("%v, %v", gone, err)
	}
	for _, j := range gone {
		if j.Bytes == 0 {
			t.Errorf("%+v takes nothing", j)
		}
	}
	first, second := fmt.Sprint(gone[1].ID), fmt.Sprint(gone[0].ID)
	for _, verb := range []string{"undelete s", "purge s --yes"} {
		c.fails(problem.ExitUsage, append([]string{"stream"}, strings.Fields(verb)...), "TW-4101", "2 deleted streams", "--id "+first+"`", "--id "+second+"`")
	}
	c.fails(problem.ExitUsage, []string{"stream", "purge", "--id", first, "--yes=" + first}, "TW-6015", "--yes names "+first)
	c.typed = true
	c.typing("n\n").fails(problem.ExitError, []string{"stream", "purge", "--id", first}, "Purge stream s, number "+first, "was not touched")
	c.ok("context", "add", "prod", "--server", c.env["TIDEWIRE_SERVER"], "--protected")
	c.fails(problem.ExitUsage, []string{"stream", "purge", "--id", first, "--yes"}, "TW-6030")
	c.fails(problem.ExitUsage, []string{"stream", "purge", "--id", first, "--yes=" + first}, "TW-6030")
	c.ok("stream", "purge", "--id", first, "--yes=s")
	c.fails(problem.ExitError, []string{"stream", "purge", "--id", first, "--yes=s"}, "TW-1020", "stream ls --deleted")
	c.ok("stream", "undelete", "s")
	c.fails(problem.ExitError, []string{"stream", "undelete", "--id", second}, "TW-4104", "nothing: the stream exists")
	c.fails(problem.ExitError, []string{"stream", "purge", "--id", second, "--yes=s"}, "TW-4104", "stream rm s --purge")
}

// meanwhile is somebody at a terminal who does something before the answer.
type meanwhile struct {
	do     func()
	answer *strings.Reader
}

func (m *meanwhile) Read(b []byte) (int, error) {
	if m.do != nil {
		m.do()
		m.do = nil
	}
	return m.answer.Read(b)
}

// A stream that took the name while the question stood is not the one that was asked about.
func TestRemoveWhatWasAskedAbout(t *testing.T) {
	n := clitest.StartNode(t, t.TempDir(), false)
	c := newCLI(t, n)
	for _, args := range [][]string{{"stream", "rm", "s"}, {"stream", "rm", "s", "--purge"}} {
		c.ok("stream", "create", "s")
		asked := *c
		asked.typed = true
		asked.in = &meanwhile{func() {
			c.ok("stream", "rm", "s", "--purge", "--yes")
			c.ok("stream", "create", "s")
		}, strings.NewReader("y\n")}
		if r := asked.run(args...); r.code == 0 {
			t.Errorf("%v: %+v", args, r)
		}
		c.ok("stream", "show", "s")
		c.ok("stream", "rm", "s", "--purge", "--yes")
	}
}
