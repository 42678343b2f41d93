// Package mirror copies a topic of Kafka, or a stream of a NATS server or of another cluster, into a stream with the same name, and keeps it up to date.
//
// A Mirror works in rounds. Each round asks the Source where its partitions end, copies the records up to there with the call RestoreRecords of
// the admin API, and moves the consumers of the target forward. The package keeps no state. The ends of the target's partitions say what is
// copied, and the target skips what it has. So a mirror can be killed at any time, and several can run at once.
//
// The target's catalog has the origin of the source. If that changes, or the last record of a partition differs from the source's, the
// mirror stops. checkOrigin has an exception for JetStream.
//
// A Standby has a Mirror for each stream of a cluster. relate decides what two streams with one name are to each other, from their
// origins and forks. move.go and failback.go have the steps that change which cluster takes the writes.
package mirror

import (
	"context"
	"encoding/json"
	"errors"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth/bearer"
	"github.com/tidewire/tidewire/internal/record/offsets"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// Source is the stream that a mirror follows. Its methods change no record and no position there, and each ends after a while if there is no answer.
type Source interface {
	// Describe returns the stream as it is now.
	Describe(ctx context.Context) (*Stream, error)
	// Read returns the first records of a partition in [from, end), and the offset at which to go on. Offsets below next without a record
	// are free. The runs may have further records, and the times may go back. A record is always in the same batch,
	// unless Kafka has removed others from that batch.
	// If the first record fits into no batch, the error is an *unfitError.
	// st is from Describe: Read fails if the stream is another one by now. Several partitions may be read at once.
	Read(ctx context.Context, st *Stream, partition int, from, end uint64) (runs []wire.Run, next uint64, err error)
}

// foreignSource is a Source of Kafka or NATS. The consumers of a Tidewire source travel as in backups; see savedconsumers.go.
type foreignSource interface {
	// Consumers returns the consumers that outlast their programs.
	Consumers(ctx context.Context) ([]Consumer, error)
}

// Stream describes a source.
type Stream struct {
	Origin  string // changes if the stream is made anew
	Session string // changes if the source may have lost its newest records, as after a restart
	Ranges  []Range
	Skipped map[int]offsets.Skipped // by partition; only a Tidewire cluster tells
	// Consumed says that the source removes the records that consumers have finished. The target then begins where the source does.
	Consumed bool
	// Settings are those for the target.
	Settings *adminv1.Stream
	// JetStream is the configuration of a stream of JetStream, from which the target takes its limits. It is nil for other sources.
	JetStream json.RawMessage
	Rollups   bool   // it allows rollups, as key-value stores and object stores do; only with JetStream
	Messages  uint64 // how many it holds; only with JetStream
	LastTime  int64  // of its last message, even a removed one, in Unix ms; only with JetStream
	// Unstable is how many offsets follow the ends of the ranges, and cannot be read until a transaction of Kafka ends.
	Unstable uint64

	topic      *topic          // nil unless the source is Kafka
	mirror     *adminv1.Mirror // if the source is a mirror itself
	generation uint64          // see adminv1.Fork
}

// Range has the offsets of a partition: [Start, End).
type Range struct{ Start, End uint64 }

// Consumer describes a consumer of a foreignSource, or its copy at the target.
type Consumer struct {
	Name      string         // in the target's cluster
	Positions map[int]uint64 // by partition: all records below are finished
	Above     uint64         // at most so many records above the positions are finished too

	NATS    json.RawMessage // the settings of a consumer for NATS clients
	Group   bool            // it is a group of Kafka's clients
	GroupID string          // of that group; it may differ from Name
	Hidden  bool            // the user may not see its positions, so it may have none in this stream

	state *adminv1.Consumer // of a copy
}

// Cluster has the connections to a Tidewire cluster. Admin goes to another node if one fails.
type Cluster struct {
	Admin  grpc.ClientConnInterface
	Client *client.Client
}

// Errors that end a mirror.
var (
	ErrAnew     = errors.New("the stream was recreated at the source")
	ErrDiverged = errors.New("the source has lost records that the mirror has")
	ErrNoMirror = errors.New("the target has a stream of that name, which is no mirror")
	ErrRefused  = errors.New("the target cannot have it")
	errDenied   = errors.New("permission denied")
)

// lasting reports whether an error will not go away by itself.
func lasting(err error) bool {
	if errors.Is(err, bearer.ErrLate) {
		return false
	}
	switch status.Code(err) {
	case codes.PermissionDenied, codes.Unauthenticated, codes.InvalidArgument, codes.FailedPrecondition, codes.NotFound, codes.Unimplemented:
		return true
	}
	for _, e := range []error{ErrAnew, ErrDiverged, ErrDropped, ErrRefused, errDenied, client.ErrDenied, client.ErrAuth, client.ErrDataLoss} {
		if errors.Is(err, e) {
			return true
		}
	}
	return false
}

// sideError says which side has failed. It shows an error of gRPC without its code.
type sideError struct {
	side string
	err  error
}

func (e *sideError) Error() string { return e.side + ": " + textOf(e.err) }
func (e *sideError) Unwrap() error { return e.err }

func textOf(err error) string {
	if s, ok := err.(interface{ GRPCStatus() *status.Status }); ok {
		return s.GRPCStatus().Message()
	}
	return err.Error()
}

func atSource(err error) error { return atSide("source", err) }
func atTarget(err error) error { return atSide("target", err) }

func atSide(side string, err error) error {
	if err == nil {
		return nil
	}
	return &sideError{side, err}
}
