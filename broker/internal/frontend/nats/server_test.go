package nats

import (
	"errors"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestRefusalOfUnknown(t *testing.T) {
	later := &wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, Message: "try again"}
	for err, want := range map[error]protocol.Error{later: "try again", errors.New("unknown token"): errAuthorization} {
		if got := refusalOfUnknown(err); got != want {
			t.Errorf("%v: got %q, want %q", err, got, want)
		}
	}
}
