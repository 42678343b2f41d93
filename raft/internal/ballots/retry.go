package ballots

import (
	"errors"
	"io/fs"
)

// Retry calls write, and may call it again after an error, for example when it has made room on the disk.
type Retry func(write func() error) error

// NoRetry is the Retry that calls write once.
func NoRetry(write func() error) error { return write() }

// retryingFile is a ballotFile that lets its owner make room on a full disk.
type retryingFile struct {
	ballotFile
	retry Retry
}

func withRetry(open func(string) (ballotFile, error), retry Retry) func(string) (ballotFile, error) {
	return func(path string) (ballotFile, error) {
		f := &retryingFile{retry: retry}
		if err := f.attempt(func() (err error) { f.ballotFile, err = open(path); return err }); err != nil {
			return nil, err
		}
		return f, nil
	}
}

func (f *retryingFile) write(ballots map[uint64][]byte) error {
	return f.attempt(func() error { return f.ballotFile.write(ballots) })
}

// attempt lets retry repeat a transaction that bbolt has rolled back after a failed write, but never after a failed sync.
func (f *retryingFile) attempt(transaction func() error) (err error) {
	_ = f.retry(func() error { // err has the last result
		err = transaction()
		if failed, ok := errors.AsType[*fs.PathError](err); ok && (failed.Op == "write" || failed.Op == "open") {
			return err
		}
		return nil
	})
	return err
}
