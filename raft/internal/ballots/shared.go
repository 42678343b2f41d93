package ballots

import (
	"encoding/binary"
	"errors"
	"time"

	"go.etcd.io/bbolt"

	"github.com/tidewire/tidewire/raft/internal/rpc"
)

// These buckets hold the ballots, by group. Only files of versions 1 and 2 have the second bucket, with the second
// copies.
var (
	firstCopies  = []byte("ballots.1")
	secondCopies = []byte("ballots.2")
)

// OpenShared opens or creates the files for the groups of all partitions; see raft.OpenStable.
func OpenShared(path string, opts Options) (*Files, error) {
	return openBallots(path, openSharedFile, opts)
}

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
						return rpc.Malformed("vote", "key of %d bytes", len(key))
					}
					// The record is copied, because it belongs to the transaction.
					all[binary.BigEndian.Uint64(key)] = append([]byte{}, record...)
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
		first[group], err = mergeRecords(first[group], record)
		if err != nil {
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
