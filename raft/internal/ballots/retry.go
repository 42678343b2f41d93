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

// attempt runs a transaction through f.retry, and returns its last result. It shows retry only the errors of a failed
// open or write, after which bbolt has rolled back. A failed sync must never be repeated, because the kernel may have
// dropped the data.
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
