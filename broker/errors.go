package broker

import (
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/text/explain"
)

var (
	// ErrDataDir is the error to which every *DataDirError unwraps.
	ErrDataDir = env.ErrDataDir
	// ErrDataDirLost ends a node whose data directory was removed, replaced or unmounted while it ran.
	ErrDataDirLost = env.ErrDataDirLost
	// ErrReadOnly ends a node whose file system became read-only while it ran.
	ErrReadOnly = env.ErrReadOnly
	// ErrDenied is what the error of an Authorizer unwraps to.
	ErrDenied = auth.ErrDenied
)

// ErrorID returns the number of an error that kept a node from starting, or ended it. `tidewire explain` knows the
// numbers.
func ErrorID(err error) explain.ID { return env.ErrorID(err) }

// FieldError says what is wrong with a field of Config.
type FieldError = env.FieldError

// DataDirError says why the node refused a data directory. Nothing in it was changed.
type DataDirError = env.DataDirError
