// Package nats serves clients of the NATS protocol, JetStream included, for a program that implements Node.
package nats

import (
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/frontend/nats"
	"github.com/tidewire/tidewire/broker/internal/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/streamrules"
	"github.com/tidewire/tidewire/cluster"
)

// The types of the server.
type (
	Cause         = nats.Cause
	ConsumerState = nats.ConsumerState
	ErasingLog    = nats.ErasingLog
	Limits        = nats.Limits
	Log           = nats.Log
	Loss          = nats.Loss
	LossLog       = nats.LossLog
	Node          = nats.Node
	Reader        = nats.Reader
	Record        = nats.Record
	Replica       = nats.Replica
	Rights        = nats.Rights
	Secured       = nats.Secured
	Server        = nats.Server
)

// The causes.
const (
	ClosedHandshake = nats.ClosedHandshake // the client did not say who it is in time
	ClosedIdle      = nats.ClosedIdle      // it was silent for too long
	ClosedFrame     = nats.ClosedFrame     // an operation took too long to arrive
	ClosedUnread    = nats.ClosedUnread    // it does not read what it gets
)

var (
	// ErrStarting is the error of Node.Log if the partition is about to serve.
	ErrStarting = nats.ErrStarting
	// ErrLost is in the error of Log.At and Reader.Next if records are corrupt, and no replica has a good copy.
	ErrLost = nats.ErrLost
	// ErrMoved is the error of Log.Finish if somebody has moved or removed the consumer.
	ErrMoved = nats.ErrMoved
)

// New returns a server. name is what clients show as the name of the server.
func New(node Node, name string, log *zap.Logger) *Server { return nats.New(node, name, log) }

// KeepsWhenFull reports whether the limits by size and number delete none of the oldest records of a stream.
func KeepsWhenFull(st *cluster.Stream) bool { return streamrules.RulesOf(st).KeepsWhenFull() }

// DuplicateWindow returns for how long a stream remembers a Nats-Msg-Id.
func DuplicateWindow(st *cluster.Stream) time.Duration { return jsapi.ConfigOf(st).Duplicates }

// SavedSettings returns what a NATS client has set for a stream, for a backup. It is empty if none has.
func SavedSettings(st *cluster.Stream) string { return jsapi.SavedSettings(st) }

// RestoredNotes returns the notes of a stream that has the settings which SavedSettings has returned.
func RestoredNotes(settings string) (cluster.Notes, error) { return jsapi.RestoredNotes(settings) }

// Adopt gives a new stream the settings of a JetStream configuration in JSON. It refuses what the server refuses.
func Adopt(spec *cluster.StreamSpec, config string) error { return jsapi.Adopt(spec, config) }
