package broker

import (
	"errors"

	"github.com/tidewire/tidewire/broker/internal/env"
	"github.com/tidewire/tidewire/internal/explain"
)

var (
	// ErrDataDir is the error to which every *DataDirError unwraps.
	ErrDataDir = env.ErrDataDir
	// ErrDataDirLost ends a node whose data directory was removed, replaced or unmounted while it ran.
	ErrDataDirLost = env.ErrDataDirLost
	// ErrReadOnly ends a node whose file system became read-only while it ran.
	ErrReadOnly = env.ErrReadOnly
)

// ErrorID returns the number of an error that kept a node from starting, or ended it. `tidewire explain` knows the numbers.
func ErrorID(err error) explain.ID {
	if e, ok := errors.AsType[*DataDirError](err); ok {
		return e.ID
	}
	return env.ErrorID(err)
}

// FieldError says what is wrong with a field of Config.
type FieldError env.FieldError

func (e *FieldError) Error() string { return (*env.FieldError)(e).Error() }

// DataDirError says why the node refused a data directory. Nothing in it was changed.
type DataDirError env.DataDirError

func (e *DataDirError) Error() string { return (*env.DataDirError)(e).Error() }
func (e *DataDirError) Unwrap() error { return ErrDataDir }

// public returns err with the types of this package in place of the internal ones. They are not aliases, because tools that compare
// versions of an API take that for a change.
func public(err error) error {
	var field *env.FieldError
	var dir *env.DataDirError
	switch {
	case errors.As(err, &field): // Validate has joined them
		var all []error
		for _, e := range err.(interface{ Unwrap() []error }).Unwrap() {
			all = append(all, (*FieldError)(e.(*env.FieldError)))
		}
		return errors.Join(all...)
	case !errors.As(err, &dir):
		return err
	case err == error(dir):
		return (*DataDirError)(dir)
	}
	return &wrappedError{err, (*DataDirError)(dir)}
}

// wrappedError is an error with the public form of its cause.
type wrappedError struct {
	error
	cause error
}

func (e *wrappedError) Unwrap() []error { return []error{e.cause, e.error} }
