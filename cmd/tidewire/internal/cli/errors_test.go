//go:build !race

package cli

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"strings"
	"testing"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestUnknownErrors(t *testing.T) {
	for _, err := range []error{errors.New("x"), fs.ErrNotExist, io.ErrUnexpectedEOF} {
		var stderr clitest.Buffer
		a := &App{Err: &stderr}
		if code := a.Report(err); code != problem.ExitError || !strings.HasPrefix(stderr.String(), "error TW-6000: ") {
			t.Errorf("%v: exit code %d, %q", err, code, stderr.String())
		}
	}
	if _, err := os.Stat("../../../../docs/reference/errors.md"); err != nil {
		t.Error(err)
	}
}

func TestAdviceBeforeTheUpgrade(t *testing.T) {
	err := &client.Error{Code: wire.CodeAuth, Detail: wire.DetailNeedsUpgrade}
	if got := Advice(err); !strings.Contains(got, "cluster upgrade") {
		t.Error(got)
	}
}
