package cli

import (
	"errors"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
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
