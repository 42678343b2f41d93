//go:build !race

package main

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
)

const commandsIntroduction = `# Commands

What every command says with --help. This page is generated (` + "`go test ./cmd/tidewire -update`" + `). What commands
print as JSON and YAML is in [output.md](output.md), what errors mean in [errors.md](errors.md).

Every command takes ` + "`--help` and `--color`" + `. The next two sections list the flags that most commands share. A command
repeats one of them only if its meaning or its default differs there.
`

// docs/reference/cli.md has the help of every command. It lists the flags that many commands share only once.
func TestCommandsDocument(t *testing.T) {
	a := &cli.App{Getenv: func(string) string { return "" }}
	connection := sharedFlags{"Connection flags", &cobra.Command{}}
	a.Connection(connection.command)
	output := sharedFlags{"Output flags", &cobra.Command{}}
	a.View(output.command, nil)
	shared := []sharedFlags{connection, output}

	var page strings.Builder
	page.WriteString(commandsIntroduction)
	for _, s := range shared {
		typeFlags(s.command)
		fmt.Fprintf(&page, "\n## %s\n\n```text\n%s```\n", s.title, s.command.Flags().FlagUsages())
	}
	root := rootCommand(a)
	root.SetOut(&page)
	for _, c := range documented(root) {
		var links []string
		for _, s := range shared {
			if s.hideIn(c) {
				links = append(links, "the "+link(strings.ToLower(s.title), s.title))
			}
		}
		fmt.Fprintf(&page, "\n## %s\n\n```text\n", c.CommandPath())
		if err := c.Help(); err != nil {
			t.Fatal(err)
		}
		page.WriteString("```\n")
		if len(links) > 0 {
			fmt.Fprintf(&page, "\nIt takes %s.\n", strings.Join(links, " and "))
		}
		root.Flag("color").Hidden = true // only the root, which comes first, shows it
	}
	clitest.Golden(t, "../../../docs/reference/cli.md", page.String())
}

// documented returns c and all commands below it, except for hidden ones and those that cobra adds.
func documented(c *cobra.Command) []*cobra.Command {
	if c.Hidden || c.Name() == "help" || c.Name() == "completion" {
		return nil
	}
	all := []*cobra.Command{c}
	for _, sub := range c.Commands() {
		all = append(all, documented(sub)...)
	}
	return all
}

// link returns a Markdown link to a heading of the same page.
func link(text, heading string) string {
	return fmt.Sprintf("[%s](#%s)", text, strings.ReplaceAll(strings.ToLower(heading), " ", "-"))
}

// sharedFlags is a set of flags that many commands take.
type sharedFlags struct {
	title   string
	command *cobra.Command // has these flags and no others
}

// hideIn reports whether c takes all of the flags. If so, it hides those that have their usual text and default.
func (s sharedFlags) hideIn(c *cobra.Command) bool {
	takesAll := true
	var usual []*pflag.Flag
	s.command.Flags().VisitAll(func(shared *pflag.Flag) {
		switch own := c.Flags().Lookup(shared.Name); {
		case own == nil || own.Hidden:
			takesAll = false
		case own.Usage == shared.Usage && own.DefValue == shared.DefValue:
			usual = append(usual, own)
		}
	})
	if !takesAll {
		return false
	}
	for _, f := range usual {
		f.Hidden = true
	}
	return true
}

var outputIntroduction = strings.ReplaceAll(`# Output of commands

'--output text' (the default) and 'wide' are for people and may change. 'json' and 'yaml' are for scripts: one
schema, in which fields are added, but neither removed nor changed within a major version. '--json' is short for
'-o json'; '-o help' prints all fields of a command and does nothing else. This page describes each object once.

'sub' and 'log dump', which stream their output, have no YAML: their JSON is one object per line.

Results go to standard output, everything else to standard error. An empty list is '[]'.
Colour and width apply only on a terminal: '--color auto|always|never', 'NO_COLOR', 'TERM=dumb'.

Commands and the node log print control characters other than newline and tab, bidirectional controls and invalid UTF-8
as escapes, such as '\x1b'; JSON and YAML keep their values. Only 'sub', 'kv get', 'kv ls' and 'kv watch' write the exact
bytes, if their output is a pipe or a file and its format is not 'wide'.

With '-o json' an error is an object on standard error too:

`, "'", "`")

// sharedObject is an object that several commands print. The section of one command describes it, and the others link
// to that section.
type sharedObject struct {
	name    string
	command string // the command whose section has the fields
	prefix  string // of the paths of the fields in that command's output
}

// An object comes before those that it contains.
var sharedObjects = []sharedObject{
	{"a stream", "stream show", ""},
	{"a consumer", "consumer show", ""},
	{"a decision", "acl explain", ""},
	{"an ACL", "acl ls", "[]."},
	{"a quota", "quota ls", "[]."},
	{"a token", "token ls", "[]."},
	{"a revocation", "cert revoked", "[]."},
	{"a client", "client ls", "clients[]."},
	{"a context", "context show", ""},
	{"a backup", "backup ls", "[]."},
	{"a value", "kv get", ""},
	{"a finding", "why", "findings[]."},
	{"a list of losses", "partition losses", ""},
	{"a move", "cluster rebalance", ""},
	{"a measurement", "bench pub", ""},
	{"an explanation", "explain", ""},
}

// docs/reference/output.md is what -o json and -o yaml print, by command.
func TestOutputDocument(t *testing.T) {
	a := &cli.App{Getenv: func(string) string { return "" }}
	commands := documented(rootCommand(a))
	schemas := map[string][]cli.SchemaField{}
	for c, v := range a.Views {
		schemas[c.CommandPath()] = describedFields(t, v.Schema)
	}

	var page strings.Builder
	page.WriteString(outputIntroduction)
	writeFields(&page, describedFields(t, reflect.TypeFor[cli.ProblemJSON]()))
	for _, c := range commands {
		v := a.Views[c]
		if v == nil {
			continue
		}
		fields := schemas[c.CommandPath()]
		for _, o := range sharedObjects {
			if home := "tidewire " + o.command; home != c.CommandPath() {
				object := fieldsBelow(schemas[home], o.prefix)
				if len(object) == 0 {
					t.Fatalf("%s does not print %s", home, o.name)
				}
				fields = replaceObject(fields, object, "the fields of "+link(o.name, home))
			}
		}
		fmt.Fprintf(&page, "\n## %s\n\nJSON is %s", c.CommandPath(), v.Shows())
		if len(fields) == 1 && fields[0].Kind == "" {
			fmt.Fprintf(&page, " with %s.\n", fields[0].Doc)
		} else {
			page.WriteString(".\n\n")
			writeFields(&page, fields)
		}
		if v.OfMany != nil {
			page.WriteString("\nOf many records it is one object with their sum:\n\n")
			writeFields(&page, describedFields(t, v.OfMany))
		}
	}
	clitest.Golden(t, "../../../docs/reference/output.md", page.String())
}

// describedFields returns the JSON fields of a type. It fails the test for each one without a description.
func describedFields(t *testing.T, of reflect.Type) []cli.SchemaField {
	fields := cli.SchemaOf(of)
	for _, f := range fields {
		if f.Doc == "" {
			t.Errorf("%v: %s has no description", of, f.Path)
		}
	}
	return fields
}

// fieldsBelow returns the fields whose paths begin with prefix, without that prefix.
func fieldsBelow(fields []cli.SchemaField, prefix string) (below []cli.SchemaField) {
	for _, f := range fields {
		if path, ok := strings.CutPrefix(f.Path, prefix); ok {
			f.Path = path
			below = append(below, f)
		}
	}
	return below
}

// replaceObject replaces each run of fields that equals object, at any depth, with one row that has doc and no type.
func replaceObject(fields, object []cli.SchemaField, doc string) (rows []cli.SchemaField) {
	for len(fields) > 0 {
		prefix := strings.TrimSuffix(fields[0].Path, object[0].Path)
		run := fields[:min(len(object), len(fields))]
		if slices.Equal(fieldsBelow(run, prefix), object) {
			rows = append(rows, cli.SchemaField{Path: prefix + "*", Doc: doc})
			fields = fields[len(run):]
		} else {
			rows = append(rows, fields[0])
			fields = fields[1:]
		}
	}
	return rows
}

func writeFields(page *strings.Builder, fields []cli.SchemaField) {
	page.WriteString("| field | type | what it is |\n|---|---|---|\n")
	for _, f := range fields {
		fmt.Fprintf(page, "| `%s` | %s | %s |\n", f.Path, f.Kind, f.Doc)
	}
}
