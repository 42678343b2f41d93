package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"syscall"
	"testing"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// What ended a node, or kept it from starting, has a number, and an exit code that a process manager can tell what to do by.
func TestNodeCode(t *testing.T) {
	path := func(err error) error {
		return fmt.Errorf("data directory: %w", &fs.PathError{Op: "write", Path: "/d/lock", Err: err})
	}
	for name, x := range map[string]struct {
		err  error
		id   explain.ID
		code int
	}{
		"a write fails":                     {&storage.FailedError{Op: "fdatasync", Err: syscall.EIO}, explain.WriteFailed, problem.ExitWrite},
		"the disk is full":                  {&storage.FailedError{Op: "write", Err: syscall.ENOSPC}, explain.DiskFull, problem.ExitFull},
		"the quota is used up":              {&storage.FailedError{Op: "write", Err: syscall.EDQUOT}, explain.DiskFull, problem.ExitFull},
		"the disk is full at the start":     {path(syscall.ENOSPC), explain.DiskFull, problem.ExitFull},
		"read-only meanwhile":               {&storage.FailedError{Op: "write", Err: syscall.EROFS}, explain.ReadOnlyDisk, problem.ExitReadOnly},
		"read-only at the start":            {path(syscall.EROFS), explain.DataDirReadOnly, problem.ExitDataDir},
		"another user's":                    {path(syscall.EACCES), explain.DataDirDenied, problem.ExitDataDir},
		"a forbidden port":                  {&net.OpError{Op: "listen", Err: os.NewSyscallError("bind", syscall.EACCES)}, explain.NodeFailed, problem.ExitError},
		"gone":                              {fmt.Errorf("look: %w", broker.ErrDataDirLost), explain.DataDirLost, problem.ExitLost},
		"the disk cannot be read":           {&storage.UnreadableError{Path: "p", Err: &fs.PathError{Op: "read", Path: "p", Err: syscall.EIO}}, explain.DataDirUnread, problem.ExitDataDir},
		"in use":                            {&broker.DataDirError{ID: explain.DataDirInUse}, explain.DataDirInUse, problem.ExitDataDir},
		"votes that do not fit":             {&raft.StableError{}, explain.DataDirDamaged, problem.ExitDataDir},
		"a state that does not decode":      {raft.ErrFormat, explain.DataDirDamaged, problem.ExitDataDir},
		"a state of another version":        {&raft.VersionError{}, explain.DataDirVersion, problem.ExitDataDir},
		"votes of another version":          {&raft.StableError{Cause: &raft.VersionError{}}, explain.DataDirVersion, problem.ExitDataDir},
		"a segment of another version":      {&storage.VersionError{}, explain.DataDirVersion, problem.ExitDataDir},
		"a catalog that does not decode":    {catalog.ErrCatalog, explain.CatalogUnreadable, problem.ExitDataDir},
		"a catalog of another version":      {fmt.Errorf("%w: %w", catalog.ErrCatalog, storage.ErrVersion), explain.DataDirVersion, problem.ExitDataDir},
		"what nobody has thought of so far": {errors.New("moon"), explain.NodeFailed, problem.ExitError},
	} {
		if id, code := broker.ErrorID(x.err), NodeExitCode(x.err); id != x.id || code != x.code {
			t.Errorf("%s (%v): %v and code %d, not %v and %d", name, x.err, id, code, x.id, x.code)
		}
	}
}
