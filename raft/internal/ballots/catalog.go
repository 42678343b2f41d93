package ballots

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

// OpenCatalog opens or creates the files for the catalog's group.
func OpenCatalog(path string, opts Options) (OneGroup, error) {
	files, err := openBallots(path, openCatalogFile, opts)
	return OneGroup{files}, err
}

// OneGroup is a Box with a single ballot, which it returns for any group.
type OneGroup struct{ files *Files }

func (o OneGroup) Close() error                        { return o.files.Close() }
func (o OneGroup) Load(uint64) []byte                  { return o.files.Load(0) }
func (o OneGroup) Store(_ uint64, record []byte) error { return o.files.Store(0, record) }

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
