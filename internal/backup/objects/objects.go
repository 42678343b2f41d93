// Package objects stores objects by name, in a directory or in S3. Backups and tiered storage use it.
//
// A name is parts joined by "/", such as "orders/0/00001000". A part is not empty, does not begin with a dot, and
// has only printable ASCII characters other than \ : * ? " < > |.
package objects

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/url"
	"strings"
	"time"
)

// The kinds of errors that a caller can act on; match them with errors.Is. The message of an error is a sentence
// that says what to do.
var (
	// ErrNotFound means that the store has no object of this name.
	ErrNotFound = errors.New("there is no such object")
	// ErrExists means that PutNew found an object of this name.
	ErrExists = errors.New("there is an object of this name already")
	// ErrRefused means that a person must change something: the URL, credentials, permissions, a full disk or the clock.
	ErrRefused = errors.New("the object storage refuses the request")
	// ErrUnavailable means that the store does not answer, or answers that it is too busy. The call has been retried
	// for a while. Try again later.
	ErrUnavailable = errors.New("the object storage is not available")
)

// Store holds named objects, each of which is written in one piece. It is safe for concurrent use.
type Store interface {
	// Put stores the first size bytes of body under a name, and replaces any object of that name. It returns nil when
	// the object is durable and the store has confirmed its checksum. After an error, the store has the old object or
	// the new one, but never a partial one.
	Put(ctx context.Context, name string, body io.ReaderAt, size int64) error

	// PutNew does the same, but returns ErrExists if there is an object of this name. Of several concurrent calls only
	// one succeeds.
	PutNew(ctx context.Context, name string, body io.ReaderAt, size int64) error

	// Get returns length bytes of an object from offset on, or all bytes from there if length is negative. Reading
	// beyond the end returns no bytes and no error. The caller closes the reader. ctx also governs the reading.
	Get(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error)

	// List returns the objects whose names begin with prefix and are greater than after, in the byte order of their
	// names. The sequence ends after an error. If it ends without one, it is complete.
	List(ctx context.Context, prefix, after string) iter.Seq2[Info, error]

	// Delete removes an object. It returns nil also if there is none.
	Delete(ctx context.Context, name string) error

	// String returns the URL of the store, for messages. It has no secrets.
	String() string
}

// Info describes an object.
type Info struct {
	Name    string
	Size    int64
	Changed time.Time
}

// Error says which operation failed, and why. It unwraps to one of the kinds above and to the cause.
type Error struct {
	Do    string // what the call wanted, such as "store orders/0/1 in s3://bucket"
	Kind  error
	Why   string // one sentence: the reason, and what to do
	Cause error  // may be nil
}

func (e *Error) Error() string { return fmt.Sprintf("cannot %s: %s", e.Do, e.Why) }

func (e *Error) Unwrap() []error {
	if e.Cause == nil {
		return []error{e.Kind}
	}
	return []error{e.Kind, e.Cause}
}

// Open returns the store at a URL. It does no I/O, so a wrong address shows at the first use: see Check.
//
//	/var/backups, file:///var/backups           a directory
//	s3://bucket/prefix?region=eu-central-1      a bucket of AWS
//	s3://bucket?endpoint=https://minio:9000     a bucket of another service that speaks S3
//
// Credentials for S3 come from the environment (AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY) or from
// ~/.aws/credentials. With role=instance in the URL, they are those of the machine or pod that the process runs on.
// Without it, no metadata service is asked.
func Open(address string) (Store, error) {
	scheme, _, found := strings.Cut(address, "://")
	switch {
	case address == "":
		return nil, errors.New("the storage address is empty: give a directory, or s3://BUCKET/PREFIX")
	case !found:
		return openDirectory(address)
	case scheme == "file":
		u, err := url.Parse(address)
		if err != nil || (u.Host != "" && u.Host != "localhost") || u.Path == "" || u.RawQuery != "" {
			return nil, fmt.Errorf("%q is not a directory: write file:///PATH", address)
		}
		return openDirectory(u.Path)
	case scheme == "s3":
		return openS3(address, "")
	}
	return nil, fmt.Errorf("there is no storage of kind %q: give a directory, or s3://BUCKET/PREFIX", scheme)
}

// PutBytes stores data under a name. See Store.Put.
func PutBytes(ctx context.Context, s Store, name string, data []byte) error {
	return s.Put(ctx, name, bytes.NewReader(data), int64(len(data)))
}

// PutNewBytes stores data under a name that is free. See Store.PutNew.
func PutNewBytes(ctx context.Context, s Store, name string, data []byte) error {
	return s.PutNew(ctx, name, bytes.NewReader(data), int64(len(data)))
}

// ReadAll returns an object. One of more than limit bytes is an error.
func ReadAll(ctx context.Context, s Store, name string, limit int64) ([]byte, error) {
	r, err := s.Get(ctx, name, 0, limit+1)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	b, err := io.ReadAll(r)
	if err == nil && int64(len(b)) > limit {
		err = fmt.Errorf("%s in %s has more than %d bytes", name, s, limit)
	}
	return b, err
}

// checkName returns an error if name is not the name of an object.
func checkName(name string) error {
	const maxNameBytes = 900
	forbidden := func(r rune) bool { return r < ' ' || r > '~' || strings.ContainsRune(`\:*?"<>|`, r) }
	for part := range strings.SplitSeq(name, "/") {
		if part == "" || part[0] == '.' || strings.ContainsFunc(part, forbidden) {
			return fmt.Errorf("%q cannot be the name of an object", name)
		}
	}
	if len(name) > maxNameBytes {
		return fmt.Errorf("a name of %d bytes is too long for an object", len(name))
	}
	return nil
}
