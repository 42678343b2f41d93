package wire

import (
	"errors"
	"fmt"
)

// ErrShort means that the frame or batch is incomplete and more bytes must arrive.
var ErrShort = errors.New("wire: incomplete")

// ErrMalformed is the error to which every decoding error except ErrShort unwraps.
var ErrMalformed = errors.New("wire: malformed")

// MalformedError says why bytes cannot be decoded.
type MalformedError struct {
	What   string // name of the frame, batch or field, as in docs/protocol.md
	Reason string
}

func (e *MalformedError) Error() string { return "wire: malformed " + e.What + ": " + e.Reason }
func (e *MalformedError) Unwrap() error { return ErrMalformed }

func malformed(what, format string, args ...any) error {
	return &MalformedError{What: what, Reason: fmt.Sprintf(format, args...)}
}

// TooLargeError means that a length exceeds its limit. Decoders find this before they allocate memory.
type TooLargeError struct {
	What        string
	Size, Limit uint64
}

func (e *TooLargeError) Error() string {
	return fmt.Sprintf("wire: %s of %d bytes, limit %d", e.What, e.Size, e.Limit)
}
func (e *TooLargeError) Unwrap() error { return ErrMalformed }

// ErrUnsupported means that a batch has a format or compression of a later
// protocol version. The batch may be valid, but this version cannot read it.
var ErrUnsupported = errors.New("wire: unsupported")

// UnsupportedError says what cannot be read. It unwraps to ErrUnsupported and to ErrMalformed.
type UnsupportedError struct {
	What  string
	Value uint64
}

func (e *UnsupportedError) Error() string {
	return fmt.Sprintf("wire: %s %d is not part of protocol version %d", e.What, e.Value, Version)
}
func (e *UnsupportedError) Unwrap() []error { return []error{ErrUnsupported, ErrMalformed} }
