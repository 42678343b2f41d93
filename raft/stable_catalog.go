package raft

import (
	"errors"
	"time"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
)

// These are the keys of the ballot in raft-boltdb's stable bucket. Only
// files of versions 1 and 2 have the second key, with the second copy.
var (
	catalogFirst  = []byte("ballot.1")
	catalogSecond = []byte("ballot.2")
)

// CatalogStable stores the term and vote of the catalog's group in two raft-boltdb files of its own. So the catalog can start even if the
// files of the partitions are damaged.
type CatalogStable struct {
	files *ballotFiles
}

// OpenCatalogStable opens the file at path and the second copy beside it, or creates them. It works as OpenStable does.
func OpenCatalogStable(path string) (*CatalogStable, error) {
	return OpenCatalogStableWith(path, func(string, error) {})
}

// OpenCatalogStableWith is OpenCatalogStable, and calls repaired with the reason whenever a file is rebuilt.
func OpenCatalogStableWith(path string, repaired func(path string, damage error)) (*CatalogStable, error) {
	return OpenCatalogStableRetrying(path, repaired, noRetry)
}

// OpenCatalogStableRetrying is OpenCatalogStableWith, and writes through retry; see OpenStableRetrying.
func OpenCatalogStableRetrying(path string, repaired func(path string, damage error), retry func(write func() error) error) (*CatalogStable, error) {
	files, err := openBallots(path, withRetry(openCatalogFile, retry), repaired)
	if err != nil {
		return nil, err
	}
	return &CatalogStable{files: files}, nil
}

// Group returns the term and vote of the group; see StableStore.Group.
func (s *CatalogStable) Group(id uint64) (*Stable, error) { return openStable(oneGroup{s.files}, id) }

// Close closes the files. After that, no Stable from them may be used.
func (s *CatalogStable) Close() error { return s.files.Close() }

// oneGroup is a ballotBox with a single ballot, which it returns for any group.
type oneGroup struct{ files *ballotFiles }

func (o oneGroup) load(uint64) []byte                  { return o.files.load(0) }
func (o oneGroup) store(_ uint64, record []byte) error { return o.files.store(0, record) }

// catalogFile is a raft-boltdb file with one ballot, which read returns as that of group 0.
type catalogFile struct{ *raftboltdb.BoltStore }

func openCatalogFile(path string) (ballotFile, error) {
	store, err := raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: &bbolt.Options{Timeout: time.Second}})
	if err != nil {
		return nil, err
	}
	return catalogFile{store}, nil
}

func (f catalogFile) read() (ballots map[uint64][]byte, older bool, err error) {
	get := func(key []byte) ([]byte, error) {
		b, err := f.Get(key)
		if errors.Is(err, raftboltdb.ErrKeyNotFound) {
			return nil, nil
		}
		return b, err
	}
	first, errFirst := get(catalogFirst)
	second, errSecond := get(catalogSecond)
	if err := errors.Join(errFirst, errSecond); err != nil {
		return nil, false, err
	}
	if first == nil && second == nil {
		return nil, false, nil
	}
	both, err := mergeRecords(first, second)
	return map[uint64][]byte{0: both}, second != nil, err
}

func (f catalogFile) write(ballots map[uint64][]byte) error {
	if record := ballots[0]; record != nil {
		return f.Set(catalogFirst, record)
	}
	return nil
}
