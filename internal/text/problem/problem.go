// Package problem has the errors that end a command: what happened, why, what to do, and the exit code. Packages that
// work for a command return them, and cmd/tidewire prints them.
package problem

import (
	"fmt"

	"github.com/tidewire/tidewire/internal/text/explain"
)

// Exit codes; server --help documents them.
const (
	ExitError    = 1
	ExitUsage    = 2
	ExitNoInput  = 66 // EX_NOINPUT: log verify and dump could not look
	ExitWrite    = 74 // EX_IOERR: a write to disk failed
	ExitDataDir  = 75 // data directory refused
	ExitFull     = 76 // the disk is full
	ExitReadOnly = 77 // the file system became read-only
	ExitConfig   = 78 // EX_CONFIG: the configuration is wrong
	ExitLost     = 79 // the data directory is gone
	ExitRemoved  = 80 // the node was removed from its cluster

	ExitInterrupted = 130 // as a shell says it of Ctrl-C
)

// Error is an error for the user: what happened, why, and what to do.
type Error struct {
	ID   explain.ID // error number; a more specific number in Err takes precedence
	What string
	Err  error  // why; may be nil
	Todo string // default: the advice of internal/text/explain
	Code int    // exit code; default ExitError
	Fate *Fate  // which published lines are stored; may be nil
}

func (p *Error) Error() string {
	if p.Err == nil {
		return p.What
	}
	return p.What + ": " + p.Err.Error()
}

func (p *Error) Unwrap() error { return p.Err }

// Silent ends a command with an exit code. The command has already said why.
type Silent int

func (e Silent) Error() string { return fmt.Sprintf("exit code %d", int(e)) }

// Fate says which lines of an input are stored, if not all of them are.
type Fate struct {
	StoredLines *int   `json:"stored_lines,omitempty" doc:"how many lines from the beginning of the input are stored"`
	NextLine    int    `json:"next_line,omitempty" doc:"line to continue with; missing if it is not known whether some lines are stored"`
	Text        string `json:"-"` // the same in words
}
