package broker

import (
	"errors"
	"io/fs"
	"syscall"

	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// ErrorID returns the number of an error that kept a node from starting, or ended it. The catalogue of numbers is in internal/explain.
func ErrorID(err error) explain.ID {
	if e, ok := errors.AsType[*DataDirError](err); ok {
		return e.ID
	}
	if e, ok := errors.AsType[*clusterError](err); ok {
		return e.id
	}
	if _, ok := errors.AsType[*inUseError](err); ok {
		return explain.AddressInUse
	}
	if _, ok := errors.AsType[*addressError](err); ok {
		return explain.AddressRefused
	}
	if _, ok := errors.AsType[*storage.UnreadableError](err); ok {
		return explain.DataDirUnread
	}
	for _, k := range []struct {
		err error
		id  explain.ID
	}{
		{ErrDataDirLost, explain.DataDirLost},
		{ErrReadOnly, explain.ReadOnlyDisk},
		{storage.ErrVersion, explain.DataDirVersion}, // also for the catalog
		{cluster.ErrCatalog, explain.CatalogUnreadable},
		{storage.ErrForeign, explain.DataDirForeign},
		{storage.ErrNoManifest, explain.DataDirDamaged},
		{storage.ErrCorrupt, explain.DataDirDamaged},
		{raft.ErrStable, explain.DataDirDamaged},
		{raft.ErrLogLost, explain.DataDirDamaged},
		{raft.ErrFormat, explain.DataDirDamaged},
	} {
		if errors.Is(err, k.err) {
			return k.id
		}
	}
	running := errors.Is(err, storage.ErrFailed)
	switch {
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return explain.DiskFull
	case errors.Is(err, syscall.EROFS) && running:
		return explain.ReadOnlyDisk
	case running:
		return explain.WriteFailed
	}
	if _, path := errors.AsType[*fs.PathError](err); path {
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

// clusterError is the error of a node that cannot be part of its cluster.
type clusterError struct {
	id  explain.ID
	err error
}

func (e *clusterError) Error() string { return e.err.Error() }
func (e *clusterError) Unwrap() error { return e.err }

// final reports whether err, which is about another node, will come again however often this node tries.
func final(err error) bool {
	if _, ok := errors.AsType[*clusterError](err); ok {
		return true
	}
	we, ok := errors.AsType[*wire.Error](err)
	return ok && !we.Retriable()
}

// refusedByCluster is the error of a node that another node refuses for good. err says why.
func refusedByCluster(err error) error {
	id := explain.ClusterRefused
	if e, ok := errors.AsType[*clusterError](err); ok {
		id = e.id
	} else if errors.Is(err, &wire.Error{Code: wire.CodeAuth}) {
		id = explain.ClusterSecret
	}
	return &clusterError{id, err}
}
