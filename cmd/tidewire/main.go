// Command tidewire runs a node, and has the commands to use and examine one.
//
// root.go lists the commands. Each group of commands is a package in internal, with a file for each command. A command
// turns its flags into a Config of the package that does the work. The tests that run commands are all here, because each
// test binary links a whole node.
package main

import (
	"os"
	"strings"

	"golang.org/x/term"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
)

func main() {
	broker.Built = currentVersion().Version
	a := &cli.App{
		Self:     os.Args[0],
		In:       os.Stdin,
		Out:      os.Stdout,
		Err:      os.Stderr,
		Getenv:   getenv,
		Environ:  os.Environ,
		Exit:     os.Exit,
		Typed:    term.IsTerminal(int(os.Stdin.Fd())),
		Terminal: term.IsTerminal(int(os.Stderr.Fd())),
	}
	plain := os.Getenv("NO_COLOR") != "" || os.Getenv("TERM") == "dumb"
	if fd := int(os.Stdout.Fd()); term.IsTerminal(fd) {
		a.OutColor = !plain
		a.Width = 80
		if width, _, err := term.GetSize(fd); err == nil && width > 0 {
			a.Width = width
		}
	}
	a.Color = a.Terminal && !plain
	os.Exit(run(a, os.Args[1:]))
}

// getenv is os.Getenv, but removes white space around the value, such as the carriage return from a file with Windows
// line ends.
func getenv(name string) string { return strings.TrimSpace(os.Getenv(name)) }
