package records

import (
	"errors"
	"io"
	"strings"
	"testing"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestSubPrintsALossOnce(t *testing.T) {
	var said strings.Builder
	v := &sub{Connection: &cli.Connection{App: &cli.App{Err: &said}}, losses: map[string]bool{}}
	for _, message := range []string{"one", "one", "another"} {
		if !v.reportIfRecoverable(&client.Error{Code: wire.CodeDataLoss, Message: message}) {
			t.Error("reading stops")
		}
	}
	if v.reportIfRecoverable(&client.Error{Code: wire.CodeOffsetRange, Err: client.ErrOtherRecords}) {
		t.Error("reading continues in a restored stream")
	}
	if strings.Count(said.String(), "missing:") != 2 {
		t.Errorf("sub prints %q", &said)
	}
}

func TestSubSaysThatAnOffsetBeyondTheEndHasStoppedIt(t *testing.T) {
	v := &sub{Connection: &cli.Connection{App: &cli.App{Out: io.Discard, Err: io.Discard}}}
	all := func(yield func(client.Record, error) bool) {
		yield(client.Record{}, &client.Error{Code: wire.CodeOffsetRange, Value: 1})
	}
	if err := v.read(t.Context(), "a", all, v.sink(nil)); !errors.Is(err, client.ErrOffsetRange) {
		t.Errorf("sub ends with %v, want the cause", err)
	}
}
