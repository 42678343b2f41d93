package raft

import "github.com/tidewire/tidewire/raft/internal/ballots"

// Package ballots explains these types.
type (
	// Stable stores the term and vote of one group.
	Stable = ballots.Stable
	// StableOptions has the optional hooks of a store of terms and votes.
	StableOptions = ballots.Options
)

// StableStore stores term and vote of all partition groups of a node, in two bbolt files. Many groups share one
// transaction. It is safe for concurrent use.
type StableStore struct{ files *ballots.Files }

// OpenStable opens the file at path and the second copy beside it (stable.copy.db for stable.db), or creates them. Only
// one process can have them open. If one file is corrupt or missing, now or later, it is rebuilt from the other one.
//
// Errors: ErrStable if there is no good copy; errors of the file system.
func OpenStable(path string, opts StableOptions) (*StableStore, error) {
	files, err := ballots.OpenShared(path, opts)
	if err != nil {
		return nil, err
	}
	return &StableStore{files: files}, nil
}

// Group returns the term and vote of one group. A group must have only one Stable at a time.
//
// Error: *StableError if both copies are bad. The group must not start then, because without its vote it could vote
// twice in one term.
func (s *StableStore) Group(id uint64) (*Stable, error) { return ballots.OpenStable(s.files, id) }

// Forget removes the term and vote of a deleted group. Group ids are never used again.
func (s *StableStore) Forget(id uint64) error { return s.files.Store(id, nil) }

// Close closes the files. After that, no Stable from this store may be used.
func (s *StableStore) Close() error { return s.files.Close() }

// CatalogStable stores the term and vote of the catalog's group in two raft-boltdb files of its own. So the catalog can
// start even if the files of the partitions are corrupt.
type CatalogStable struct{ files ballots.OneGroup }

// OpenCatalogStable opens the file at path and the second copy beside it, or creates them. It works as OpenStable does.
func OpenCatalogStable(path string, opts StableOptions) (*CatalogStable, error) {
	files, err := ballots.OpenCatalog(path, opts)
	if err != nil {
		return nil, err
	}
	return &CatalogStable{files: files}, nil
}

// Group returns the term and vote of the group; see StableStore.Group.
func (s *CatalogStable) Group(id uint64) (*Stable, error) { return ballots.OpenStable(s.files, id) }

// Close closes the files. After that, no Stable from them may be used.
func (s *CatalogStable) Close() error { return s.files.Close() }
