//go:build !race

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
)

// The commands that findings suggest exist.
func TestCommandsOfFindings(t *testing.T) {
	files, _ := filepath.Glob("../../internal/diagnose/testdata/*.txt")
	checked := 0
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(string(text)) {
			if command, ok := strings.CutPrefix(strings.TrimSpace(line), "$ "); ok {
				checkCommand(t, command)
				checked++
			}
		}
	}
	if checked == 0 {
		t.Error("the scripts of the judge have no commands")
	}
}

// checkCommand fails unless tidewire takes the flags and the number of arguments of a command line.
func checkCommand(t *testing.T, line string) {
	t.Helper()
	args := strings.Fields(strings.NewReplacer("SIZE", "1GiB", "DURATION", "1h", "WHERE", "1h", " N", " 5", "'", "").Replace(line))[1:]
	c, rest, err := rootCommand((&cli.App{Getenv: func(string) string { return "" }})).Find(args)
	if err == nil {
		err = c.ParseFlags(rest)
	}
	if err == nil {
		err = c.ValidateArgs(c.Flags().Args())
	}
	if err != nil || c.HasSubCommands() {
		t.Errorf("%s is no command: %v", line, err)
	}
}
