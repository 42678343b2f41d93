package jsapi

import (
	"strings"
	"testing"
	"time"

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

func TestOnlyPublishesThatCanSucceedGet503(t *testing.T) {
	_, neverDue := wire.CheckDelay([]wire.Header{{Name: []byte(wire.DelayHeader), Value: []byte("5000")}}, time.Second)
	for err, want := range map[error]int{
		client.ErrDenied: 400, client.ErrTooLarge: 400, neverDue: 400, client.ErrDataLoss: 500, client.ErrLimit: 503,
		&client.Error{Code: wire.CodeLimit, Detail: wire.DetailNeverDue}: 400,
		&client.Error{Code: wire.CodeDataLoss, Retriable: true}:          503,
	} {
		if got := ErrorOf(err, 10077, nil); got.Code != want || got.Number != 10077 {
			t.Errorf("%v: got status %d and error %d, want %d and 10077", err, got.Code, got.Number, want)
		}
	}
}

func TestRefusedResendIsAnUnknownOutcome(t *testing.T) {
	got := ErrorOf(&client.Error{Code: wire.CodeDenied, Message: "no", Err: client.ErrUnknownOutcome}, 10077, nil)
	if got.Code != 503 || !strings.HasSuffix(got.Description, "no (TW-1047)") {
		t.Errorf("got %+v", *got)
	}
}
