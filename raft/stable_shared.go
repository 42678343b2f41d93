package raft

import (
	"encoding/binary"
	"errors"
	"time"

	"go.etcd.io/bbolt"
)

// These buckets hold the ballots, by group. Only files of versions 1 and 2 have the second bucket, with the second copies.
var (
	firstCopies  = []byte("ballots.1")
	secondCopies = []byte("ballots.2")
)

// StableStore stores term and vote of all partition groups of a node, in two
// bbolt files. Many groups share one transaction. It is safe for concurrent use.
type StableStore struct {
	files *ballotFiles
}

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
	return OpenStableRetrying(path, repaired, noRetry)
}

// OpenStableRetrying is OpenStableWith, and writes through retry. retry calls write, and may call it again after an
// error, for example when it has made room on the disk.
func OpenStableRetrying(path string, repaired func(path string, damage error), retry func(write func() error) error) (*StableStore, error) {
	files, err := openBallots(path, withRetry(openSharedFile, retry), repaired)
	if err != nil {
		return nil, err
	}
	return &StableStore{files: files}, nil
}

// Group returns the term and vote of one group. A group must have only one Stable at a time.
//
// Error: *StableError if both copies are bad. The group must not start then, because without its vote it could vote twice in one term.
func (s *StableStore) Group(id uint64) (*Stable, error) { return openStable(s.files, id) }

// Forget removes the term and vote of a deleted group. Group ids are never used again.
func (s *StableStore) Forget(id uint64) error { return s.files.store(id, nil) }

// Close closes the files. After that, no Stable from this store may be used.
func (s *StableStore) Close() error { return s.files.Close() }

func ballotKey(group uint64) []byte { return binary.BigEndian.AppendUint64(nil, group) }

// sharedFile is a bbolt file with the ballots of many groups.
type sharedFile struct{ db *bbolt.DB }

func openSharedFile(path string) (ballotFile, error) {
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{
		Timeout:      time.Second, // for the file lock; bbolt would wait for ever by default
		FreelistType: bbolt.FreelistMapType,
	})
	if err != nil {
		return nil, err
	}
	isNew := false
	err = db.View(func(tx *bbolt.Tx) error {
		isNew = tx.Bucket(firstCopies) == nil
		return nil
	})
	if err == nil && isNew {
		err = db.Update(func(tx *bbolt.Tx) error {
			_, err := tx.CreateBucket(firstCopies)
			return err
		})
	}
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return &sharedFile{db}, nil
}

// read implements ballotFile. In a file of an older version, one good bucket is enough.
func (f *sharedFile) read() (ballots map[uint64][]byte, older bool, err error) {
	bucket := func(name []byte) (all map[uint64][]byte, err error) {
		err = callBolt(f.db.Path(), func() error {
			return f.db.View(func(tx *bbolt.Tx) error {
				b := tx.Bucket(name)
				if b == nil {
					return nil
				}
				all = make(map[uint64][]byte)
				return b.ForEach(func(key, record []byte) error {
					if len(key) != 8 {
						return malformed("vote", "key of %d bytes", len(key))
					}
					all[binary.BigEndian.Uint64(key)] = append([]byte{}, record...) // copied, because record belongs to the transaction
					return nil
				})
			})
		})
		return all, err
	}
	first, errFirst := bucket(firstCopies)
	second, errSecond := bucket(secondCopies)
	switch {
	case errSecond == nil && second == nil:
		return first, false, errFirst
	case errFirst != nil:
		return second, true, errSecond
	}
	for group, record := range second {
		if first[group], err = mergeRecords(first[group], record); err != nil {
			return nil, true, err
		}
	}
	return first, true, nil
}

func (f *sharedFile) write(ballots map[uint64][]byte) error {
	if len(ballots) == 0 {
		return nil
	}
	return f.db.Update(func(tx *bbolt.Tx) error {
		b := tx.Bucket(firstCopies)
		for group, record := range ballots {
			var err error
			if record == nil {
				err = b.Delete(ballotKey(group))
			} else {
				err = b.Put(ballotKey(group), record)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

func (f *sharedFile) Close() error { return f.db.Close() }
