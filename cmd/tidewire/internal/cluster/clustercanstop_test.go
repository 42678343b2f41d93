package cluster

import (
	"context"
	"testing"
	"time"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
)

// --wait goes on while the node that it asks restarts and while the answer is no, and says each reason once.
func TestCanStopWaits(t *testing.T) {
	no := &diagnose.Verdict{Findings: diagnose.Findings{{Why: "node 3 lags."}}}
	answers := []*diagnose.Verdict{nil, no, no, {OK: true}}
	ask := func() (v *diagnose.Verdict, err error) {
		if v, answers = answers[0], answers[1:]; v == nil {
			err = &problem.Error{ID: explain.NotConnected, What: "no connection"}
		}
		return v, err
	}
	said := new(clitest.Buffer)
	cn := &cli.Connection{App: &cli.App{Err: said}}
	v, err := awaitYes(context.Background(), cn, time.Hour, ask)
	if err != nil || !v.OK || said.String() != "waiting: no connection\nwaiting: node 3 lags.\n" {
		t.Errorf("%+v, %v, after %q", v, err, said.String())
	}
	answers = []*diagnose.Verdict{no}
	if v, err := awaitYes(context.Background(), cn, 0, ask); err != nil || v.OK {
		t.Errorf("without --wait: %+v, %v", v, err)
	}
}
