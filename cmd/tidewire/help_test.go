//go:build !race

package main

import (
	"io"
	"runtime"
	"strings"
	"testing"
	"weak"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/text/problem"
)

// Every command has a help of its own, with a summary and examples, kept as a golden file.
func TestHelp(t *testing.T) {
	c := newCLI(t, nil)
	var walk func(cmd *cobra.Command)
	walk = func(cmd *cobra.Command) {
		if cmd.Name() == "help" || cmd.Name() == "completion" || cmd.Parent() != nil && cmd.Parent().Name() == "completion" {
			return
		}
		args := strings.Fields(cmd.CommandPath())[1:]
		out := c.ok(append(args, "--help")...)
		clitest.Golden(t, "help/"+strings.ReplaceAll(cmd.CommandPath(), " ", "-")+".txt", out)
		if cmd.Example == "" && !cmd.Hidden {
			t.Errorf("%s has no example", cmd.CommandPath())
		}
		for line := range strings.Lines(out) {
			if len([]rune(strings.TrimRight(line, "\n"))) > 120 {
				t.Errorf("%s --help has a line wider than 120: %q", cmd.CommandPath(), line)
			}
		}
		for _, sub := range cmd.Commands() {
			walk(sub)
		}
	}
	a := &cli.App{Getenv: func(string) string { return "" }}
	walk(rootCommand(a))
	if got := c.ok("--help"); !strings.Contains(got, "\n  demo ") || strings.Contains(got, "\n  man ") {
		t.Errorf("demo is not shown, or the hidden verb is:\n%s", got)
	}
	if got := c.ok(); got != c.ok("--help") {
		t.Error("no arguments are not --help")
	}
}

func TestUsageErrors(t *testing.T) {
	c := newCLI(t, nil)
	for _, x := range []struct {
		args  string
		words []string
	}{
		{"pup", []string{`there is no command "pup"`, "did you mean tidewire pub"}},
		{"quux", []string{`there is no command "quux"`, "see tidewire --help"}},
		{"stream lx", []string{`there is no stream command "lx"`, "did you mean tidewire stream ls"}},
		{"log veryfy d", []string{"did you mean tidewire log verify"}},
		{"strem ls --names", []string{`there is no command "strem"`, "did you mean tidewire stream"}},
		{"stream lst --names", []string{`there is no stream command "lst"`, "did you mean tidewire stream ls"}},
		{"--nope", []string{"unknown flag: --nope", "see tidewire --help"}},
		{"pub", []string{"an argument is missing: it is called as tidewire pub SUBJECT [DATA | -]", "see tidewire pub --help"}},
		{"pub -", []string{"SUBJECT is missing before -"}},
		{"bench pub --size 0", []string{"--size 0 is below 1"}},
		{"bench rtt --size 0", []string{"--size 0 is below 16"}},
		{"bench pub --size 17MiB", []string{"size 17825792 is not 1 to 16,777,216 bytes"}},
		{"pub a b --from-json", []string{"DATA and --from-json exclude each other"}},
		{"pub --from-json --whole", []string{"--whole and --from-json exclude each other"}},
		{"pub a..b --from-json", []string{"empty token"}},
		{"pub a b --kye c", []string{"unknown flag: --kye; did you mean --key?"}},
		{"pub a b c", []string{"3 arguments: the usage is tidewire pub SUBJECT"}},
		{"pub a b --header x", []string{`--header "x" is not NAME=VALUE`}},
		{"pub a b --header =x", []string{"is not NAME=VALUE"}},
		{"pub a b --batch-records 0", []string{"--batch-records 0 is not 1 to 65535"}},
		{"pub a b --batch-bytes 2MiB", []string{"is not 1KiB to 1MiB"}},
		{"pub a b --batch-bytes lots", []string{`"lots" is not a number of bytes`}},
		{"pub a b --timeout 0s", []string{"--timeout 0s is not above 0"}},
		{"pub a b --timeout soon", []string{`--timeout: "soon" is not a duration`}},
		{"sub", []string{"an argument is missing"}},
		{"sub a --from tomorrow", []string{`--from "tomorrow" is not a starting point`, "first, last, next"}},
		{"sub a --from 20261217", []string{"--from 20261217 looks like a date: write 2026-12-17, or offset:20261217 if it is an offset"}},
		{"sub a --format %q", []string{`unknown %q`, "%v value"}},
		{"sub a --count -1", []string{`--count: "-1" is not a whole number`, "do:  "}},
		{"sub a..b", []string{"empty token"}},
		{"pub a..b x", []string{"empty token"}},
		{"pub a.* x", []string{"wildcard"}},
		{"stream create a --subject a..b", []string{"empty token"}},
		{"stream create ü", []string{"stream name"}},
		{"bench pub --subject a..b", []string{"empty token"}},
		{"bench sub --subject a..b", []string{"empty token"}},
		{"bench rtt --subject a..b", []string{"empty token"}},
		{"server --data d --listen 127.0.0.1:99999", []string{"is no address"}},
		{"sub a --last 0", []string{"--last 0 begins with no record", "--from next"}},
		{"sub a --last 3 --from 10m", []string{"--last and --from exclude each other"}},
		{"sub a --last 9999999999", []string{"--last 9999999999 is above 2147483647"}},
		{"sub a --count 0", []string{"--count 0 would print nothing"}},
		{"sub a --json --format %v", []string{"--format and --output exclude each other"}},
		{"stream ls --json -n", []string{"--names and --output exclude each other"}},
		{"stream create", []string{"an argument is missing"}},
		{"stream create a --partitions 0", []string{"--partitions 0 is below 1"}},
		{"stream edit a --max-records 500.000", []string{`--max-records: "500.000" may mean 500000 or 500: write it without the point`}},
		{"stream edit a --max-bytes 500.000", []string{`--max-bytes: "500.000" may mean 500000 or 500: write it without the point`}},
		{"stream create a --max-age tomorrow", []string{`"tomorrow" is not a duration`}},
		{"stream create a --max-age -1h", []string{"not above 0"}},
		{"stream create a --max-age 0", []string{"not above 0; to keep records for ever, leave out the flag"}},
		{"backup restore d --stream a --stream b", []string{`--stream: "b" is a second value`, "once for each"}},
		{"stream purge a --key x --key y", []string{`--key: "y" is a second value`}},
		{"stream purge a --partition 0 --partition 1", []string{`--partition: "1" is a second value`}},
		{"stream purge a --key k --partition=", []string{`--partition: "" is empty`, "leave the flag out"}},
		{"consumer seek g next --stream=", []string{`--stream: "" is empty`}},
		{"pub a x --expect-offset=", []string{`--expect-offset: "" is empty`}},
		{"sub a --queue q --queue q --server a:1 --server b:1 --nope", []string{"unknown flag: --nope"}}, // these may be repeated
		{"bench pub --records 0", []string{"--records 0 measures nothing"}},
		{"help nosuch", []string{`there is no command "nosuch"`}},
		{"help strem", []string{"did you mean tidewire stream?"}},
		{"help stream lz", []string{`there is no stream command "lz"`, "stream ls"}},
		{"bench pub --in-flight 0", []string{"--in-flight 0 is below 1"}},
		{"bench pub --rate -1", []string{"rate -1 is below 0"}},
		{"bench pub --batch 70000", []string{"batch 70000 is not 1 to 65,535 records"}},
		{"bench rtt --rate 0", []string{"--rate 0 is not above 0"}},
		{"server", []string{"data is not set", "--data"}},
		{"server --data d --listen here", []string{`--listen: address "here"`}},
		{"server --data d --log-level loud", []string{`--log-level: log.level: "loud" is not debug`}},
		{"server --data d --log-format xml", []string{`--log-format: log.format: "xml" is not text or json`}},
		{"dev a --temp", []string{"--temp creates its own directory"}},
		{"dev a --data b", []string{"--data and DIR both name the directory"}},
		{"version now", []string{"1 argument: the usage is tidewire version"}},
	} {
		c.fails(problem.ExitUsage, strings.Fields(x.args), x.words...)
	}
	typed := newCLI(t, nil)
	typed.typed = true
	typed.fails(problem.ExitUsage, []string{"pub", "a"}, "there is nothing to publish")
	typed.fails(problem.ExitUsage, []string{"pub", "--from-json"}, "there is nothing to publish")
}

// Every flag that takes a number or a duration reads it as settings are read, whatever its command.
func TestFlagsReadAlike(t *testing.T) {
	root := rootCommand((&cli.App{Getenv: func(string) string { return "" }}))
	seen := 0
	var look func(*cobra.Command)
	look = func(c *cobra.Command) {
		c.Flags().VisitAll(func(f *pflag.Flag) {
			given, want := "0_100", "100"
			switch kind := f.Value.Type(); {
			case kind == "duration":
				given, want = "1 day", "24h0m0s"
			case !strings.HasPrefix(kind, "int") && !strings.HasPrefix(kind, "uint") && !strings.HasPrefix(kind, "float"):
				return
			}
			seen++
			if err := f.Value.Set(given); err != nil || f.Value.String() != want {
				t.Errorf("%s --%s %q: %s, %v; want %s", c.CommandPath(), f.Name, given, f.Value, err, want)
			}
		})
		for _, sub := range c.Commands() {
			look(sub)
		}
	}
	if look(root); seen < 20 {
		t.Errorf("only %d flags", seen)
	}
}

func TestVersionAndCompletion(t *testing.T) {
	c := newCLI(t, nil)
	if out := c.ok("version"); !strings.HasPrefix(out, "tidewire 0.") || !strings.Contains(out, "protocol  2\n") {
		t.Errorf("version says %q", out)
	}
	if out := c.ok("version", "--json"); !strings.Contains(out, `"protocol": 2`) || !strings.Contains(out, `"durable": true`) {
		t.Errorf("version --json says %q", out)
	}
	if flag, verb := c.ok("--version"), c.ok("version"); flag != verb {
		t.Errorf("--version says %q, version %q", flag, verb)
	}
	if out := c.ok("help", "stream", "ls"); out != c.ok("stream", "ls", "--help") {
		t.Errorf("help stream ls says %q", out)
	}
	if out := c.ok("__complete", "server", "--data"); !strings.HasPrefix(out, "--data\tDIR for the node's data") {
		t.Errorf("completion says %q", out)
	}
	for _, shell := range []string{"bash", "zsh", "fish", "powershell"} {
		if out := c.ok("completion", shell); len(out) < 500 || !strings.Contains(out, "tidewire") {
			t.Errorf("completion for %s: %q", shell, out)
		}
	}
}

// `tidewire mcp` and these tests run many commands in one process. Cobra never frees a function that completes a flag, nor its commands.
func TestFinishedCommandIsFreed(t *testing.T) {
	a := &cli.App{Out: io.Discard, Err: io.Discard, Getenv: func(string) string { return "" }}
	if code := run(a, []string{"version"}); code != 0 {
		t.Fatalf("exit code %d", code)
	}
	finished := weak.Make(a)
	runtime.GC()
	if finished.Value() != nil {
		t.Error("something keeps the command in memory; flags must be completed with App.CompleteFlag")
	}
}

func TestFlagValuesAreCompleted(t *testing.T) {
	c := newCLI(t, nil)
	for _, request := range []string{"__complete", "__completeNoDesc", "--color=never __complete"} {
		if out := c.ok(append(strings.Fields(request), "client", "ls", "--protocol", "")...); !strings.Contains(out, "kafka\n") {
			t.Errorf("%s says %q", request, out)
		}
	}
}
