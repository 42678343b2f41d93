package peer

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/text/explain"
)

// exitReportTimeout is how long a node that has failed waits for the others to receive the reason.
const exitReportTimeout = 50 * time.Millisecond

// exitReport tells other nodes why a node exits. Every user may see it, so it names no stream and no path.
type exitReport struct {
	Node  uint64 `json:"node"`
	ID    string `json:"id"`    // the ID of the error, as in package explain
	Words string `json:"words"` // its short description
}

// TellFailure tells the other nodes why this one exits, so that their findings can name the cause.
func (ps *Peers) TellFailure(err error) {
	id := env.ErrorID(err)
	// A node that is refused or has lost its directory can still write, and must not ack for a moment longer.
	if !ps.Started.Load() || id == explain.ClusterRefused || errors.Is(err, env.ErrDataDirLost) {
		return
	}
	e, _ := explain.Lookup(id)
	report := exitReport{Node: ps.Identity.Node, ID: id.String(), Words: e.Name}
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		report.Words += fmt.Sprintf(" (%v)", errno)
		if errno == syscall.ENOSPC && sys.OutOfInodes(ps.disk.Data.Dir) {
			report.Words = "its file system has no free inodes (df -i)"
		}
	}
	ctx, cancel := context.WithTimeout(ps.Ctx, exitReportTimeout)
	defer cancel()
	go func() { // the caller may hold any lock
		defer cancel()
		for range AskAll[Nothing](ctx, ps, ps.LinkedServers(), askLastWords, report) {
			// Only wait for the answers.
		}
	}()
	<-ctx.Done()
}

func (ps *Peers) receiveExitReport(_ context.Context, report exitReport) (Nothing, error) {
	ps.Failures.Add(diagnose.Failure{
		Kind:   diagnose.PeerFailed,
		Reason: report.ID,
		Peer:   report.Node,
		Words:  report.Words,
	})
	return Nothing{}, nil
}
