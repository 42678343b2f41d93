// Command tidewire runs a node, and has the commands to use and examine one.
//
// Each command has its own file. It turns its flags into a Config of the package that does the work. errors.go turns errors into
// messages and exit codes.
package main

import (
	"os"
	"strings"

	"golang.org/x/term"

	"github.com/tidewire/tidewire/broker"
)

func main() {
	broker.Built = currentVersion().Version
	a := &app{
		self:     os.Args[0],
		in:       os.Stdin,
		out:      os.Stdout,
		err:      os.Stderr,
		getenv:   getenv,
		environ:  os.Environ,
		exit:     os.Exit,
		typed:    term.IsTerminal(int(os.Stdin.Fd())),
		terminal: term.IsTerminal(int(os.Stderr.Fd())),
	}
	plain := os.Getenv("NO_COLOR") != "" || os.Getenv("TERM") == "dumb"
	if fd := int(os.Stdout.Fd()); term.IsTerminal(fd) {
		a.outColor = !plain
		a.width = 80
		if width, _, err := term.GetSize(fd); err == nil && width > 0 {
			a.width = width
		}
	}
	a.color = a.terminal && !plain
	os.Exit(a.run(os.Args[1:]))
}

// getenv is os.Getenv, but removes white space around the value, such as the carriage return from a file with Windows line ends.
func getenv(name string) string { return strings.TrimSpace(os.Getenv(name)) }
