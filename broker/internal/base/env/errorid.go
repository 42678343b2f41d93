package env

import (
	"errors"
	"fmt"
	"io/fs"
	"syscall"

	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// ErrorID returns the documented number of an error that kept a node from starting, or ended it. Package
// internal/text/explain lists the numbers.
func ErrorID(err error) explain.ID {
	if e, ok := errors.AsType[*DataDirError](err); ok {
		return e.ID
	}
	if e, ok := errors.AsType[*ClusterError](err); ok {
		return e.Id
	}
	if _, ok := errors.AsType[*sys.InUseError](err); ok {
		return explain.AddressInUse
	}
	if _, ok := errors.AsType[*sys.AddressError](err); ok {
		return explain.AddressRefused
	}
	if _, ok := errors.AsType[*storage.UnreadableError](err); ok {
		return explain.DataDirUnread
	}
	sentinels := []struct {
		err error
		id  explain.ID
	}{
		{ErrDataDirLost, explain.DataDirLost},
		{ErrReadOnly, explain.ReadOnlyDisk},
		{storage.ErrVersion, explain.DataDirVersion}, // also for the catalog
		{catalog.ErrCatalog, explain.CatalogUnreadable},
		{storage.ErrForeign, explain.DataDirForeign},
		{storage.ErrNoManifest, explain.DataDirDamaged},
		{storage.ErrCorrupt, explain.DataDirDamaged},
		{raft.ErrStable, explain.DataDirDamaged},
		{raft.ErrLogLost, explain.DataDirDamaged},
		{raft.ErrFormat, explain.DataDirDamaged},
	}
	for _, k := range sentinels {
		if errors.Is(err, k.err) {
			return k.id
		}
	}
	writeFailed := errors.Is(err, storage.ErrFailed)
	switch {
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return explain.DiskFull
	case errors.Is(err, syscall.EROFS) && writeFailed:
		return explain.ReadOnlyDisk
	case writeFailed:
		return explain.WriteFailed
	}
	if _, ok := errors.AsType[*fs.PathError](err); ok {
		switch {
		case errors.Is(err, syscall.EROFS):
			return explain.DataDirReadOnly
		case errors.Is(err, syscall.ENOTDIR), errors.Is(err, fs.ErrExist):
			return explain.DataDirNoDir
		case errors.Is(err, fs.ErrPermission):
			return explain.DataDirDenied
		}
	}
	return explain.NodeFailed
}

// ClusterError is the error of a node that cannot be part of its cluster.
type ClusterError struct {
	Id  explain.ID
	Err error
}

func (e *ClusterError) Error() string { return e.Err.Error() }

func (e *ClusterError) Unwrap() error { return e.Err }

// Final reports whether err, from a request to another node, is permanent, so that a retry cannot help.
func Final(err error) bool {
	if _, ok := errors.AsType[*ClusterError](err); ok {
		return true
	}
	we, ok := errors.AsType[*wire.Error](err)
	return ok && !we.Retriable()
}

// RefusedByCluster returns the error of a node that another node refuses permanently. err says why.
func RefusedByCluster(err error) error {
	id := explain.ClusterRefused
	if e, ok := errors.AsType[*ClusterError](err); ok {
		id = e.Id
	} else if errors.Is(err, &wire.Error{Code: wire.CodeAuth}) {
		id = explain.ClusterSecret
	}
	return &ClusterError{Id: id, Err: err}
}

// ErrDataDir is the error to which every *DataDirError unwraps.
var ErrDataDir = errors.New("data directory refused")

// DataDirError says why the node refused a data directory. Nothing in it was changed.
type DataDirError struct {
	ID     explain.ID
	Dir    string
	Reason string
	Pid    int // of the process that uses the directory, if that is the reason
}

func (e *DataDirError) Error() string { return fmt.Sprintf("data directory %s: %s", e.Dir, e.Reason) }

func (e *DataDirError) Unwrap() error { return ErrDataDir }

// Errors that end a node because it has lost its disk.
var (
	// ErrDataDirLost: the data directory was removed, replaced or unmounted while the node ran.
	ErrDataDirLost = errors.New("the data directory is not the one the node opened")
	// ErrReadOnly: its file system became read-only while the node ran.
	ErrReadOnly = errors.New("the file system of the data directory is read-only")
)

// CertsError wraps an error of the node's certificates in a *ClusterError.
func CertsError(err error) error {
	return &ClusterError{Id: explain.Certificates, Err: fmt.Errorf("certificates: %w", err)}
}
