package cli

import (
	"errors"
	"fmt"
	"testing"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestReadersSayWhileALeaderIsUnreachable(t *testing.T) {
	said, answers := new(clitest.Buffer), make(chan error)
	stop := (&Connection{App: &App{Err: said}}).WatchLeaders(func() error { return <-answers })
	gone := errors.New("node 2")
	for _, err := range []error{gone, nil, gone, gone, gone, nil} {
		answers <- err
	}
	close(answers)
	stop()
	if want := "the records of some partitions may be delayed: node 2\nthe wait for a leader has ended\n"; said.String() != want {
		t.Errorf("got %q, want %q", said, want)
	}
}

func TestReadersSayWhileTheirTokenIsRefused(t *testing.T) {
	said, answers := new(clitest.Buffer), make(chan error)
	stop := (&Connection{App: &App{Err: said}}).WatchLeaders(func() error { return <-answers })
	expired := fmt.Errorf("%w: %w", client.ErrUnreachable, &client.Error{Code: wire.CodeAuth, Message: "expired", Detail: wire.DetailTokenExpired})
	for _, err := range []error{expired, expired, expired, nil} {
		answers <- err
	}
	close(answers)
	stop()
	if want := "records are delayed until the nodes accept this client\n  why: expired\n  do:  " + tokenAdvice[wire.DetailTokenExpired] + "\n"; said.String() != want {
		t.Errorf("got %q, want %q", said, want)
	}
}
