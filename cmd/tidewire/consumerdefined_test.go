//go:build !race

package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/text/problem"
)

func TestConsumerWithoutAStream(t *testing.T) {
	t.Parallel()
	p := &patient{shell: newCLI(t, clitest.StartNode(t, t.TempDir(), true))}
	p.do("stream create old", "pub old 1", "sub old --as billing --count 1", "consumer pause billing", "stream rm old --purge --yes")
	p.says("consumer ls", "old (no stream)")
	p.says("consumer show billing", "old (no stream)")
	p.says("consumer ls --json", `"no_stream": true`)
	p.says("consumer seek billing first", "no offsets to move")
	p.says("why consumer billing", "reads no stream")
	p.says("__complete consumer show b", "billing")
	p.says("top --json", "billing")
	p.do("forecast", "top")

	// Another application takes the name.
	p.do("stream create new", "pub new 1", "pub new 2", "pub new 3", "sub new --as billing --count 1", "sub new --as billing --count 1")
	p.says("consumer ls", " new (2 consumers)")
	var shown struct {
		SameName []struct{ ID uint64 } `json:"same_name"`
	}
	if err := json.Unmarshal([]byte(p.ok("consumer", "show", "billing", "--json")), &shown); err != nil || len(shown.SameName) != 2 {
		t.Fatalf("%+v, %v", shown, err)
	}
	id := fmt.Sprint(shown.SameName[0].ID)
	p.says("consumer show billing", "id "+id, "group, reads old (no stream)", "group, reads new from new")
	remove := "consumer rm billing --yes --id "
	p.fails(problem.ExitUsage, strings.Fields(remove+"0"), "--id")
	p.fails(problem.ExitUsage, strings.Fields(remove+id+" --stream new"), "excludes --stream")
	p.says(remove+id, "is removed")
	p.fails(1, strings.Fields(remove+id), "has the id "+id)
	p.says("consumer show billing --json", `"position": 2`)
}

func TestOneOfTwoNamesakesIsPaused(t *testing.T) {
	t.Parallel()
	p := &patient{shell: newCLI(t, clitest.StartNode(t, t.TempDir(), true))}
	for _, name := range []string{"a", "b"} {
		p.do("stream create "+name, "pub "+name+" 1")
		sure(p.connect().Consumer(t.Context(), "billing", name))
	}
	p.do("consumer pause billing --stream a")
	p.says("consumer show billing", "reads a from a, paused", "reads b from b\n")
	if list := p.ok("consumer", "ls"); strings.Contains(list, "paused") {
		t.Errorf("one of the two gets records:\n%s", list)
	}
	p.do("consumer pause billing --stream b")
	p.says("consumer ls", "(paused)")
}

func TestSeekNamesADeletedStream(t *testing.T) {
	t.Parallel()
	p := &patient{shell: newCLI(t, clitest.StartNode(t, t.TempDir(), true))}
	p.do("stream create a", "stream create b", "pub a 1", "pub b 1", "sub * --as billing --count 1", "stream rm b --yes")
	p.says("consumer seek billing next --yes", "or are deleted, and follow the seek when they return: b/0")
}

func TestConsumerWhosePartitionsAreDown(t *testing.T) {
	t.Parallel()
	p := &patient{shell: newCLI(t, nil)}
	p.grow(3)
	name, holder := "", uint64(1)
	for i := 0; holder == 1; i++ { // the commands need the first node
		name = fmt.Sprint("s", i)
		p.do("stream create "+name+" --replicas 1", "pub "+name+" again")
		holder = sure(p.connect().Stream(t.Context(), name)).Partitions[0].Leader
	}
	read := "sub " + name + " --as billing --count 1"
	p.do(read)
	clitest.StopNode(t, p.nodes[holder-1])

	later := "follow the seek when they return: " + name + "/0"
	p.says("consumer show billing", "no partition answers")
	p.says("top --json", `"unanswered"`)
	p.says("consumer seek billing first --dry-run --json", `"unanswered": true`)
	p.fails(problem.ExitUsage, strings.Fields("consumer seek billing first"), later, "--yes")
	p.says("consumer seek billing first --yes", later)
	for line, want := range map[string]string{"consumer ls": "? (1 partition not known)", "why consumer billing": "none of its partitions answers"} {
		if got := p.run(strings.Fields(line)...); !strings.Contains(got.out, want) {
			t.Errorf("%s: %+v, want %q", line, got, want)
		}
	}
	p.start(int(holder - 1))
	p.says(read, "again")

	clitest.StopNode(t, p.nodes[holder-1])
	p.do("consumer rm billing --yes")
	p.typing("consumers: {first: {filter: " + name + "}}").ok(applying()...) // the only one
	p.start(int(holder - 1))
	p.says("consumer ls", "first")
}

// importedGroups restores two groups with one name, whose filters both reach a third stream.
func (p *patient) importedGroups() {
	store := p.t.TempDir()
	p.typing("streams: {a: {subjects: [a.1]}, b: {subjects: [b.1]}}\nconsumers: {billing: [{filter: a.*}, {filter: b.*}]}").ok(applying()...)
	p.do("backup create " + store)
	p.restart(func(c *broker.Config) { c.DataDir = p.t.TempDir() })
	p.do("stream create c --subject a.2 --subject b.2", "stream rm c --yes") // it can return
	p.do("backup restore " + store)
	waitFor(p.t, "the import", func() bool { return strings.Contains(p.run("consumer", "ls").err, "import note for billing") })
	p.says("consumer show billing", "import note", "another consumer")
	p.says("consumer show billing --json", `"import_note"`)
	before := p.ok("export")
	if got := p.typing(before).ok(applying()...); got != "nothing to change\n" {
		p.t.Errorf("apply says %q to the export", got)
	}
	p.then = func(string) {
		if now := p.ok("export"); now != before {
			p.t.Errorf("the settings were\n%s\nand are\n%s", before, now)
		}
		p.says("consumer confirm billing", "has no import note")
	}
}
