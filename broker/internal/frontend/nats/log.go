package nats

import (
	"context"
	"errors"

	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/messages"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
)

// ErrStarting is the error of Node.Log if the partition is about to serve.
var ErrStarting = errors.New("nats: the partition is starting")

// ErrLost is in the error of Log.At and Reader.Next if records are damaged, and no replica has a good copy.
var ErrLost = streamrules.ErrLost

// Log is this node's replica of a partition of a stream. Its methods are safe for concurrent use, and may read the disk.
type Log interface {
	messages.Log
	KeptLog
	TailLog
	// Rules lends what the node knows of the records that the stream holds.
	Rules() *streamrules.Stream
	// CatchUp waits for a moment until Stream has all changes that were acknowledged before the call.
	CatchUp(ctx context.Context) error
	// ExpiryTime returns the time that decides whether a record has expired, in Unix ms; 0 if none can expire.
	ExpiryTime() int64
}

// Reader is streamrules.Reader.
type Reader = streamrules.Reader

// Record is streamrules.Record.
type Record = streamrules.Record

// Replica is a node with a copy of a Log.
type Replica struct {
	Name      string // as in New
	Leads, Up bool
	Lag       uint64 // entries that it lacks
}
