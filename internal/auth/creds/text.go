package creds

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
)

// ErrUTF16 refuses a file that begins with the byte-order mark of UTF-16.
var ErrUTF16 = errors.New("the file is in UTF-16: save it in UTF-8")

// ReadFile returns the Text of the file at path. Its error is an *fs.PathError.
func ReadFile(path string) ([]byte, error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	b, err = Text(b)
	if err != nil {
		return nil, &fs.PathError{Op: "read", Path: path, Err: err}
	}
	return b, nil
}

// Text returns the content of a file with a key, a certificate, a secret or a token, without the byte-order mark of
// UTF-8. It converts nothing, and refuses UTF-16, whose bytes would be a different secret.
func Text(b []byte) ([]byte, error) {
	if bytes.HasPrefix(b, []byte("\xFF\xFE")) || bytes.HasPrefix(b, []byte("\xFE\xFF")) {
		return nil, ErrUTF16
	}
	return bytes.TrimPrefix(b, []byte("\ufeff")), nil
}
