// Package mirror copies a Kafka topic, a NATS stream or a stream of another cluster (the source) into a stream with
// the same name (the target), and keeps the copy up to date.
//
// A Mirror works in rounds. Each round asks the Source where its partitions end, copies the records up to there
// with the call RestoreRecords of the admin API, and moves the consumers of the target forward. The package stores
// no state. The end offsets of the target's partitions say what is copied, and the target skips records that it
// has. So a mirror can be killed at any time, and several can run at once.
//
// The target's catalog stores the origin, a string that identifies the source stream. If the origin changes, or the
// last record of a partition differs from the source's, the mirror stops. checkOrigin has an exception for
// JetStream.
//
// A Standby has a Mirror for each stream of a cluster. relate decides how two streams with the same name are
// related, from their origins and forks. move.go and failback.go have the steps that change which cluster takes the
// writes.
//
// The package uses these terms:
//
//   - A promotion ends a mirror, so that its stream takes publishes.
//   - A standby is a mirror in a second Tidewire cluster that also follows the settings of its source.
//   - A move promotes the standbys while the source runs, and loses nothing. A failover promotes them without the source.
//   - The fork is the offset in a partition from which the two clusters have different records after a failover.
//   - A failback makes the old primary a standby of the promoted cluster. So in a failback, the source is the new
//     primary and the target is the old one.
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

// Source is the stream that a mirror follows. Its methods change no record and no consumer offset there, and each
// has a timeout.
type Source interface {
	// Describe returns the stream as it is now.
	Describe(ctx context.Context) (*Stream, error)
	// Read returns the first records of a partition in [from, end), and the offset at which to continue. Offsets below
	// next without a record are gaps. The runs may include records outside the range, and their times may go backwards.
	// A record is always in the same batch, unless Kafka has removed others from that batch.
	//
	// If the first record fits into no batch, the error is an *unfitError. st must come from Describe, and Read fails
	// if the stream was recreated since. Several partitions may be read at once.
	Read(ctx context.Context, st *Stream, partition int, from, end uint64) (runs []wire.Run, next uint64, err error)
}

// foreignSource is a Source of Kafka or NATS. The consumers of a Tidewire source are copied as in backups instead;
// see savedconsumers.go.
type foreignSource interface {
	// Consumers returns the durable consumers.
	Consumers(ctx context.Context) ([]Consumer, error)
}

// Stream describes a source.
type Stream struct {
	Origin  string // identifies the stream; changes if it is recreated
	Session string // changes if the source may have lost its newest records, as after a restart
	Ranges  []Range
	Skipped map[int]offsets.Skipped // the offsets that recoveries have skipped, by partition; only from Tidewire
	// Consumed says that the source deletes acked records. The target then moves its start offset with the source's.
	Consumed bool
	// Settings are those for the target.
	Settings *adminv1.Stream
	// JetStream is the configuration of a JetStream stream, from which the target takes its limits. It is nil for other
	// sources.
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
	Positions map[int]uint64 // by partition: all records below this offset are acked or committed
	Above     uint64         // at most this many records above the positions are acked too

	NATS    json.RawMessage // the settings of a consumer for NATS clients
	Group   bool            // it is a group of Kafka's clients
	GroupID string          // of that group; it may differ from Name
	Hidden  bool            // the user may not see its positions, so it may have none in this stream

	state *adminv1.Consumer // set only for a copy at the target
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

// isPermanent reports whether an error will not go away by itself.
func isPermanent(err error) bool {
	if errors.Is(err, bearer.ErrLate) {
		return false
	}
	switch status.Code(err) {
	case codes.PermissionDenied, codes.Unauthenticated, codes.InvalidArgument,
		codes.FailedPrecondition, codes.NotFound, codes.Unimplemented:
		return true
	}
	for _, e := range []error{
		ErrAnew, ErrDiverged, ErrDropped, ErrRefused, errDenied,
		client.ErrDenied, client.ErrAuth, client.ErrDataLoss,
	} {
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

// textOf returns the message of an error, without the code if it is a gRPC status.
func textOf(err error) string {
	if s, ok := err.(interface{ GRPCStatus() *status.Status }); ok {
		return s.GRPCStatus().Message()
	}
	return err.Error()
}

// atSource and atTarget label an error with the side that has failed. They return nil for nil.
func atSource(err error) error { return atSide("source", err) }
func atTarget(err error) error { return atSide("target", err) }

func atSide(side string, err error) error {
	if err == nil {
		return nil
	}
	return &sideError{side: side, err: err}
}
