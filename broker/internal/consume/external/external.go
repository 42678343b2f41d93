// Package external has the types that package consume and the NATS front end exchange about a consumer, and the
// encoding of Mark. The NATS front end delivers records by itself, and uses package consume to store its progress.
package external

import (
	"errors"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/replica/subjectindex"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// Stored is what the log of a partition says about a consumer.
type Stored struct {
	ID       uint64
	From, To uint64          // all records below From are finished, and none from To on
	Open     []uint64        // the unfinished ones in between
	Untold   consumers.Range // records that retention has deleted, and of which no application knows
}

// Kept is everything that a partition stores about a NATS consumer: Stored, and the data of the NATS front end.
type Kept struct {
	Stored
	Left       []consumers.Range // Open, with the offsets that a recovery has skipped
	Kind       wire.ConsumerKind
	Scope      *scope.Consumer // nil if the log does not tell
	Note, Mark string
	// Failures also has an element without a Reason for a record that a client holds.
	Failures []consumers.Failure
}

// Progress is what a NATS consumer has done since the NATS front end last stored it.
type Progress struct {
	Done     []consumers.Range
	Failures []consumers.Failure
	Mark     string
	Lost     subjectindex.Loss // records that retention has deleted; Done has them too
	Told     uint64            // an application knows of the lost records below this offset; 0: nothing new
}

// Use is the live status of a consumer that the NATS front end runs.
type Use struct {
	Used      time.Time         // when a client last used it
	Failure   consumers.Failure // of the oldest unfinished record; no Deliveries: it has not failed
	Held, Due int               // unacked records with clients, and those that wait for a redelivery
	Halted    string            // why delivery is halted; empty if it is not
}

// ErrMoved means that somebody has moved or removed a NATS consumer.
var ErrMoved = errors.New("nats: the consumer was moved")

// CannotPause returns the error for an attempt to pause a Kafka group.
func CannotPause(group string) error {
	return &wire.Error{Code: wire.CodeUnsupported, Message: fmt.Sprintf("%q is a Kafka group, and the node cannot pause it, "+
		"because Kafka fetches name no group: pause or stop its clients", group)}
}
