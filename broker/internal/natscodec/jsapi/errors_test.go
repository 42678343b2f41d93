package jsapi

import (
	"testing"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestFailedForwardingIsNoInternalError(t *testing.T) {
	internal := func(error) *wire.Error { return &wire.Error{Code: wire.CodeInternal} }
	for _, err := range []error{client.ErrClosed, client.ErrDisconnected} {
		if got := ErrorOf(err, 0, internal); got.Code != 503 {
			t.Errorf("%v: got %+v, want status 503", err, got)
		}
	}
}
