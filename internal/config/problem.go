package config

import (
	"fmt"
	"strings"

	"github.com/tidewire/tidewire/internal/text/explain"
)

// Error numbers of configuration problems. internal/text/explain describes them.
const (
	idUnreadable explain.ID = 2100 + iota
	idSyntax
	idUnknown
	idType
	idRange
	idTwice
	idConflict
)

// Problem is one mistake in a configuration.
type Problem struct {
	ID    explain.ID
	Where string // file:line:column, environment variable or flag
	What  string // names the value, the limit and what to do
	// Warning marks a problem that does not keep a node from starting.
	Warning bool
}

func (p *Problem) Error() string { return fmt.Sprintf("%s: %s (%v)", p.Where, p.What, p.ID) }

// Problems lists all mistakes in a configuration: first those in the file, then in the environment, then in flags.
type Problems []*Problem

func (p Problems) Error() string { return strings.Join(p.Lines(), "\n") }

// Lines returns one line for each problem.
func (p Problems) Lines() []string {
	lines := make([]string, len(p))
	for i, one := range p {
		lines[i] = one.Error()
	}
	return lines
}

func (p *Problems) add(id explain.ID, where, format string, args ...any) {
	*p = append(*p, &Problem{ID: id, Where: where, What: fmt.Sprintf(format, args...)})
}
