package consume

import (
	"fmt"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// ErrExists refuses a request that conflicts with the existing consumer of this name.
func ErrExists(name, format string, args ...any) error {
	return &wire.Error{Code: wire.CodeConsumerExists, Consumer: name, Message: fmt.Sprintf(format, args...)}
}

// ErrUndecided asks the client to repeat a request shortly.
func ErrUndecided(format string, args ...any) error {
	return &wire.Error{
		Code:       wire.CodeUndecided,
		Bits:       wire.ErrorRetriable,
		RetryAfter: time.Second / 4,
		Message:    fmt.Sprintf(format, args...),
	}
}

// errImported refuses to change a consumer in its partition while the catalog imports it. The client's retry then
// changes it in the catalog.
func errImported(name string) error {
	return ErrUndecided("consumer %q is moving into the catalog: repeat the call", name)
}

// checkUsedHere refuses to move or pause a consumer of a standby or read-only stream. Its clients use another cluster,
// and the next copy from that cluster would undo the change.
func checkUsedHere(st *catalog.Stream, c *api.ConsumerChange) error {
	if c.Remove || st.FromBackup() {
		return nil
	}
	return st.RefusesConsumers()
}

// errFilterChanged tells a member to join again, because the filters of its consumer have changed.
func errFilterChanged(consumer string) error {
	return &wire.Error{
		Code:    wire.CodeFenced,
		Bits:    wire.ErrorRetriable,
		Message: fmt.Sprintf("consumer %q has got another filter: consume again", consumer),
	}
}
