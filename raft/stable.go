package raft

import "github.com/tidewire/tidewire/raft/internal/ballots"

// Stable stores the term and vote of one group (hraft.StableStore). It reads from memory.
type Stable struct{ ballot *ballots.Stable }

func stableIn(box ballots.Box, group uint64) (*Stable, error) {
	ballot, err := ballots.OpenStable(box, group)
	if err != nil {
		return nil, err
	}
	return &Stable{ballot}, nil
}

// Voted reports whether the group has ever stored a term or vote. If so, it has had a log.
func (s *Stable) Voted() bool { return s.ballot.Voted() }

// Term returns the highest term of the group so far, or 0 if there is none.
func (s *Stable) Term() uint64 { return s.ballot.Term() }

// SetUint64 stores the current term. The term of a vote is only kept until Set stores its candidate.
func (s *Stable) SetUint64(key []byte, v uint64) error { return s.ballot.SetUint64(key, v) }

// Set stores the candidate of a vote together with its term.
func (s *Stable) Set(key, value []byte) error { return s.ballot.Set(key, value) }

// GetUint64 returns the durable value, or 0 if nothing was stored.
func (s *Stable) GetUint64(key []byte) (uint64, error) { return s.ballot.GetUint64(key) }

// Get returns the candidate of the last vote, or nil if there is none.
func (s *Stable) Get(key []byte) ([]byte, error) { return s.ballot.Get(key) }

// NoteTorn stores that the log is about to lose a last write that may have been acknowledged. It is storage.Config.Torn
// for a group that may have other replicas.
func (s *Stable) NoteTorn() error { return s.ballot.NoteTorn() }

// InDoubt reports whether the group has stored that its log may have lost entries.
func (s *Stable) InDoubt() bool { return s.ballot.InDoubt() }

// StableStore stores term and vote of all partition groups of a node, in two
// bbolt files. Many groups share one transaction. It is safe for concurrent use.
type StableStore struct{ files *ballots.Files }

// OpenStable opens the file at path and the second copy beside it (stable.copy.db for stable.db),
// or creates them. Only one process can have them open. If one file is damaged or missing, now or
// later, it is rebuilt from the other one.
//
// Errors: ErrStable if there is no good copy; errors of the file system.
func OpenStable(path string) (*StableStore, error) {
	return OpenStableWith(path, func(string, error) {})
}

// OpenStableWith is OpenStable, and calls repaired with the reason whenever a file is rebuilt.
func OpenStableWith(path string, repaired func(path string, damage error)) (*StableStore, error) {
	return OpenStableRetrying(path, repaired, ballots.NoRetry)
}

// OpenStableRetrying is OpenStableWith, and writes through retry. retry calls write, and may call it again after an
// error, for example when it has made room on the disk.
func OpenStableRetrying(path string, repaired func(path string, damage error), retry func(write func() error) error) (*StableStore, error) {
	files, err := ballots.OpenShared(path, repaired, retry)
	if err != nil {
		return nil, err
	}
	return &StableStore{files: files}, nil
}

// Group returns the term and vote of one group. A group must have only one Stable at a time.
//
// Error: *StableError if both copies are bad. The group must not start then, because without its vote it could vote twice in one term.
func (s *StableStore) Group(id uint64) (*Stable, error) { return stableIn(s.files, id) }

// Forget removes the term and vote of a deleted group. Group ids are never used again.
func (s *StableStore) Forget(id uint64) error { return s.files.Store(id, nil) }

// Close closes the files. After that, no Stable from this store may be used.
func (s *StableStore) Close() error { return s.files.Close() }

// CatalogStable stores the term and vote of the catalog's group in two raft-boltdb files of its own. So the catalog can start even if the
// files of the partitions are damaged.
type CatalogStable struct{ files ballots.OneGroup }

// OpenCatalogStable opens the file at path and the second copy beside it, or creates them. It works as OpenStable does.
func OpenCatalogStable(path string) (*CatalogStable, error) {
	return OpenCatalogStableWith(path, func(string, error) {})
}

// OpenCatalogStableWith is OpenCatalogStable, and calls repaired with the reason whenever a file is rebuilt.
func OpenCatalogStableWith(path string, repaired func(path string, damage error)) (*CatalogStable, error) {
	return OpenCatalogStableRetrying(path, repaired, ballots.NoRetry)
}

// OpenCatalogStableRetrying is OpenCatalogStableWith, and writes through retry; see OpenStableRetrying.
func OpenCatalogStableRetrying(path string, repaired func(path string, damage error), retry func(write func() error) error) (*CatalogStable, error) {
	files, err := ballots.OpenCatalog(path, repaired, retry)
	if err != nil {
		return nil, err
	}
	return &CatalogStable{files: files}, nil
}

// Group returns the term and vote of the group; see StableStore.Group.
func (s *CatalogStable) Group(id uint64) (*Stable, error) { return stableIn(s.files, id) }

// Close closes the files. After that, no Stable from them may be used.
func (s *CatalogStable) Close() error { return s.files.Close() }
