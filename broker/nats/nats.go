// Package nats serves clients of the NATS protocol, JetStream included, for a program that implements Node.
package nats

import (
	"context"
	"math"
	"net"
	"net/url"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats"
	"github.com/tidewire/tidewire/broker/internal/memory"
	"github.com/tidewire/tidewire/broker/internal/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/streamrules"
	"github.com/tidewire/tidewire/cluster"
)

type (
	// Cause says why the node has closed a connection.
	Cause nats.Cause
	// Limits are the settings of a node that concern connections.
	Limits nats.Limits
	// Record is one record of a Log.
	Record nats.Record
	// Replica is a node with a copy of a Log.
	Replica nats.Replica
	// Rights decides what a client may do.
	Rights nats.Rights
	// Secured makes the TLS handshake of a connection.
	Secured nats.Secured
)

// The causes.
const (
	ClosedHandshake = Cause(nats.ClosedHandshake) // the client did not say who it is in time
	ClosedIdle      = Cause(nats.ClosedIdle)      // it was silent for too long
	ClosedFrame     = Cause(nats.ClosedFrame)     // an operation took too long to arrive
	ClosedUnread    = Cause(nats.ClosedUnread)    // it does not read what it gets
)

var (
	// ErrStarting is the error of Node.Log if the partition is about to serve.
	ErrStarting = nats.ErrStarting
	// ErrLost is in the error of Log.At and Reader.Next if records are corrupt, and no replica has a good copy.
	ErrLost = nats.ErrLost
	// ErrMoved is the error of Log.Finish if somebody has moved or removed the consumer.
	ErrMoved = nats.ErrMoved
)

// Server serves the clients of one node.
type Server struct {
	*server
	rules *streamrules.Streams
}

type server = nats.Server

// New returns a server. name is what clients show as the name of the server.
func New(node Node, name string, log *zap.Logger) *Server {
	a := &adapter{Node: node, name: name, memory: memory.New(math.MaxInt64)}
	a.rules.Memory = &a.memory.Index
	return &Server{nats.New(a, name, log), &a.rules}
}

// Serve serves a client until its connection ends, and closes the connection. secure is nil in a node without TLS.
func (s *Server) Serve(socket net.Conn, id auth.Identity, secure Secured) {
	s.server.Serve(socket, id, nats.Secured(secure))
}

// StreamsChanged tells the server that streams have begun to serve, have changed, have another leader, or were deleted.
func (s *Server) StreamsChanged() {
	s.server.StreamsChanged()
	s.rules.Sweep()
}

// Settle returns an error if NATS clients cannot use the stream. A Log cannot store what the rules have dropped.
func (s *Server) Settle(st *cluster.Stream) error { return jsapi.Served(st) }

// Close disconnects all clients. It first answers what they have published, until ctx ends.
func (s *Server) Close(ctx context.Context) {
	s.server.Close(ctx)
	s.rules.Close()
}

// KeepsWhenFull reports whether the limits by size and number delete none of the oldest records of a stream.
func KeepsWhenFull(st *cluster.Stream) bool { return streamrules.RulesOf(st).KeepsWhenFull() }

// DuplicateWindow returns for how long a stream remembers a Nats-Msg-Id.
func DuplicateWindow(st *cluster.Stream) time.Duration { return jsapi.ConfigOf(st).Duplicates }

// SavedSettings returns what a NATS client has set for a stream, for a backup. It is empty if none has.
func SavedSettings(st *cluster.Stream) string { return jsapi.SavedSettings(st) }

// Monitor returns the page /jsz for a client, as JSON. It leaves out the figures that have not come when ctx ends.
func (s Server) Monitor(ctx context.Context, id auth.Identity) ([]byte, error) {
	return nats.MonitorPage(ctx, s.server, id, &url.URL{Path: "/jsz", RawQuery: "acc=$G&consumers=true&config=true"}, "")
}

// RestoredNotes returns the notes of a stream that has the settings which SavedSettings has returned.
func RestoredNotes(settings string) (cluster.Notes, error) { return jsapi.RestoredNotes(settings) }

// Adopt gives a new stream the settings of a JetStream configuration in JSON. It refuses what the server refuses.
func Adopt(spec *cluster.StreamSpec, config string) error { return jsapi.Adopt(spec, config) }
