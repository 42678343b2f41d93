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

// lastWordsTime is how long a node that has failed waits for the others to hear why.
const lastWordsTime = 50 * time.Millisecond

// lastWords say why a node exits. Every user may see them, so they name no stream and no path.
type lastWords struct {
	Node  uint64 `json:"node"`
	ID    string `json:"id"`
	Words string `json:"words"`
}

// TellFailure tells the other nodes why this one exits, so that their findings can name the cause.
func (ps *Peers) TellFailure(err error) {
	id := env.ErrorID(err)
	// A node that is refused or has lost its directory can still write, and must not ack for a moment longer.
	if !ps.Started.Load() || id == explain.ClusterRefused || errors.Is(err, env.ErrDataDirLost) {
		return
	}
	e, _ := explain.Lookup(id)
	said := lastWords{ps.Identity.Node, id.String(), e.Name}
	if errno, is := errors.AsType[syscall.Errno](err); is {
		said.Words += fmt.Sprintf(" (%v)", errno)
		if errno == syscall.ENOSPC && sys.OutOfInodes(ps.disk.Data.Dir) {
			said.Words = "its file system has no free inodes (df -i)"
		}
	}
	ctx, cancel := context.WithTimeout(ps.Ctx, lastWordsTime)
	defer cancel()
	go func() { // the caller may hold any lock
		defer cancel()
		for range AskAll[Nothing](ctx, ps, ps.LinkedServers(), askLastWords, said) {
		}
	}()
	<-ctx.Done()
}

func (ps *Peers) hearLastWords(_ context.Context, said lastWords) (Nothing, error) {
	ps.Failures.Add(diagnose.Failure{Kind: diagnose.PeerFailed, Reason: said.ID, Peer: said.Node, Words: said.Words})
	return Nothing{}, nil
}
