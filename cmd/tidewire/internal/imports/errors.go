package imports

import (
	"errors"
	"fmt"

	"github.com/tidewire/tidewire/internal/text/prose"
)

var (
	// ErrNoImports says that the cluster remembers no imports yet. The run has done nothing.
	ErrNoImports = errors.New("the cluster remembers no imports")
	// ErrUnreadable says that the partitions have something else under the id than this package can continue.
	ErrUnreadable = errors.New("the stream has an import with this id that this command cannot continue")
	// ErrOvertaken says that another run has finished lines, and this one cannot check that they are the same.
	ErrOvertaken = errors.New("another run with this id is storing lines at the same time")
	// ErrReplaced says that a stream was deleted or has lost a subject during the run.
	ErrReplaced = errors.New("the stream was replaced during the import")
)

// Difference says how an input differs from the one that is stored under its id.
type Difference uint8

// These are the differences.
const (
	DiffersUpTo Difference = iota // the line differs, or an earlier one
	DiffersAt                     // the line differs
	DiffersLast                   // the line differs, and is the last one that is stored. All earlier lines are the same
	Shorter                       // the line is stored, and the input ends before it
)

// ConflictError says that the id belongs to another input.
type ConflictError struct {
	Difference Difference
	Line       uint64
}

func (e *ConflictError) Error() string {
	line := prose.Count(e.Line)
	switch {
	case e.Difference == Shorter:
		return fmt.Sprintf("an input with this id has stored line %s, but this one ends before that line", line)
	case e.Difference == DiffersUpTo && e.Line > 1:
		return fmt.Sprintf("lines 1-%s differ from those that are stored with this id", line)
	}
	return fmt.Sprintf("line %s differs from the one that is stored with this id", line)
}

var errDeleted = errors.New("it is deleted")

// UncheckedError says that the run cannot tell whether a line is stored: a record has its id, and cannot be read.
type UncheckedError struct {
	Line uint64
	Err  error // why the record cannot be read
}

func (e *UncheckedError) Error() string {
	return fmt.Sprintf("a stored record has the id of line %s, and cannot be compared with it: %v", prose.Count(e.Line), e.Err)
}
