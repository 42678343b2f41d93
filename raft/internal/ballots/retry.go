package ballots

import (
	"errors"
	"io/fs"
)

// retryingFile is a ballotFile that lets its owner make room on a full disk.
type retryingFile struct {
	ballotFile
	retry func(write func() error) error
}

// withRetry wraps open, so that retry may repeat the opening of a file and each write to it. retry may be nil.
func withRetry(
	open func(string) (ballotFile, error), retry func(write func() error) error,
) func(string) (ballotFile, error) {
	if retry == nil {
		return open
	}
	return func(path string) (ballotFile, error) {
		f := &retryingFile{retry: retry}
		err := f.attempt(func() (err error) {
			f.ballotFile, err = open(path)
			return err
		})
		if err != nil {
			return nil, err
		}
		return f, nil
	}
}

func (f *retryingFile) write(ballots map[uint64][]byte) error {
	return f.attempt(func() error { return f.ballotFile.write(ballots) })
}

// attempt lets retry repeat a transaction that bbolt has rolled back after a failed write, but never after a failed
// sync.
func (f *retryingFile) attempt(transaction func() error) (err error) {
	_ = f.retry(func() error { // err has the last result
		err = transaction()
		failed, ok := errors.AsType[*fs.PathError](err)
		if !ok {
			return nil
		}
		if failed.Op == "write" || failed.Op == "open" {
			return err
		}
		return nil
	})
	return err
}
