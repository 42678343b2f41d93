package ballots

import (
	"errors"
	"os"
	"time"

	"go.etcd.io/bbolt"
)

// boltStoreBucket is the bucket in which raft-boltdb stores everything except the log.
var boltStoreBucket = []byte("conf")

// Elected returns the groups that have had a leader, according to the ballot file at path or its second copy. It fails
// only if neither can be read.
func Elected(path string) (groups map[uint64]bool, err error) {
	groups = make(map[uint64]bool)
	err = addElected(path, groups)
	if addElected(secondPath(path), groups) == nil {
		err = nil
	}
	return groups, err
}

// addElected adds the groups that have had an election, according to one file, to groups.
func addElected(path string, groups map[uint64]bool) error {
	if _, err := os.Stat(path); err != nil {
		return err
	}
	return callBolt(path, func() error {
		db, err := bbolt.Open(path, 0, &bbolt.Options{ReadOnly: true, Timeout: time.Second})
		if err != nil {
			return err
		}
		err = db.View(func(tx *bbolt.Tx) error {
			for _, name := range [][]byte{firstCopies, secondCopies, boltStoreBucket} {
				bucket := tx.Bucket(name)
				if bucket == nil {
					continue
				}
				err := bucket.ForEach(func(_, record []byte) error {
					// The first entry has term 1, and a group has it before its first election.
					group, b, err := readBallot(record)
					hadElection := b.Term > 1 || b.VoteTerm > 0
					if err == nil && hadElection {
						groups[group] = true
					}
					return nil
				})
				if err != nil {
					return err
				}
			}
			return nil
		})
		return errors.Join(err, db.Close())
	})
}
