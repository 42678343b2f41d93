package rpc

import (
	"errors"
	"fmt"

	"github.com/tidewire/tidewire/internal/pacing/atleader"
	"github.com/tidewire/tidewire/storage"
)

// Package raft exports and explains these errors.
var (
	ErrNotLeader      = atleader.ErrNotLeader
	ErrUnknownOutcome = atleader.ErrUnknownOutcome
	ErrTooLarge       = errors.New("raft: too large")
	ErrClosed         = atleader.ErrClosed
	ErrNoPeer         = atleader.ErrNoPeer
	ErrRefused        = errors.New("raft: request refused")
	ErrFormat         = errors.New("raft: unknown format")
	ErrSeedDiffers    = errors.New("raft: the records differ from those of the leader")
)

// NotLeaderError names the leader, if this node knows it.
type NotLeaderError struct {
	Group  uint64
	Leader ServerID // "" when unknown
}

func (e *NotLeaderError) Error() string {
	if e.Leader == "" {
		return fmt.Sprintf("raft: this node does not lead group %d, and knows no leader", e.Group)
	}
	return fmt.Sprintf("raft: this node does not lead group %d, %s does", e.Group, e.Leader)
}
func (e *NotLeaderError) Unwrap() error { return ErrNotLeader }

// FormatError says which bytes could not be read, and why.
type FormatError struct {
	What   string // "entry", "snapshot", "partition state", "vote"
	Reason string
}

func (e *FormatError) Error() string { return "raft: " + e.What + ": " + e.Reason }
func (e *FormatError) Unwrap() error { return ErrFormat }

// Malformed returns a *FormatError.
func Malformed(what, format string, args ...any) error {
	return &FormatError{What: what, Reason: fmt.Sprintf(format, args...)}
}

// VersionError means that another version of Tidewire wrote the bytes. It unwraps to ErrFormat and storage.ErrVersion.
type VersionError struct {
	What           string // as in FormatError
	Version, Reads uint8
}

func (e *VersionError) Error() string {
	return fmt.Sprintf("raft: %s: version %d, this binary reads %d", e.What, e.Version, e.Reads)
}
func (e *VersionError) Unwrap() []error { return []error{ErrFormat, storage.ErrVersion} }

// PeerError says which server could not be reached.
type PeerError struct {
	Group  uint64
	Server ServerID
	reason error
}

func (e *PeerError) Error() string {
	return fmt.Sprintf("%v: group %d, server %s", e.reason, e.Group, e.Server)
}
func (e *PeerError) Unwrap() error { return e.reason }

// NewPeerError returns a *PeerError that unwraps to reason.
func NewPeerError(group uint64, server ServerID, reason error) error {
	return &PeerError{Group: group, Server: server, reason: reason}
}

// ConnectionBroke reports whether a call has failed for lack of a connection, and not with an error of the other node.
func ConnectionBroke(err error) bool {
	_, local := errors.AsType[*PeerError](err)
	return local
}

const codeNotLeader = 1

// errorCodes lists the errors that another node can still match with
// errors.Is. The index is the error's code. Code 0 stands for any other error.
var errorCodes = [...]error{
	codeNotLeader: ErrNotLeader,
	2:             ErrUnknownOutcome,
	3:             ErrClosed,
	4:             ErrRefused,
	5:             ErrNoPeer,
}

// EncodeError encodes an error as an answer of kind KindError.
func EncodeError(err error) []byte {
	if e, ok := errors.AsType[*NotLeaderError](err); ok {
		return append([]byte{codeNotLeader}, e.Leader...)
	}
	if errors.Is(err, ErrNotLeader) {
		return []byte{codeNotLeader}
	}
	for code, known := range errorCodes {
		if known != nil && errors.Is(err, known) {
			return append([]byte{byte(code)}, err.Error()...)
		}
	}
	return append([]byte{0}, err.Error()...)
}

// DecodeError decodes an answer of kind KindError. group is the group of the request.
func DecodeError(group uint64, from ServerID, b []byte) error {
	if len(b) == 0 {
		return Malformed("error", "no bytes")
	}
	if b[0] == codeNotLeader {
		return &NotLeaderError{Group: group, Leader: ServerID(b[1:])}
	}
	e := &RemoteError{Server: from, Text: string(b[1:])}
	if int(b[0]) < len(errorCodes) {
		e.reason = errorCodes[b[0]]
	}
	return e
}

// RemoteError is an error that another node returned. It unwraps to ErrUnknownOutcome,
// ErrClosed, ErrRefused or ErrNoPeer if the error was one of these on that node.
type RemoteError struct {
	Server ServerID
	Text   string
	reason error // nil if there is only the text
}

func (e *RemoteError) Error() string { return fmt.Sprintf("server %s: %s", e.Server, e.Text) }
func (e *RemoteError) Unwrap() error { return e.reason }
