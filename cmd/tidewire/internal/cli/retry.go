package cli

import (
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/internal/text/errorinfo"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/proto/wire"
)

const retryPause = 250 * time.Millisecond

// whileTransient calls ask, and retries it while a node refuses it for a transient cause, or while the next token
// is late. If ctx ends first, it returns the last refusal.
func (cn *Connection) whileTransient(ctx context.Context, ask func() error) error {
	err := ask()
	first := time.Now()
	isTransient := func(e *client.Error) bool {
		return e.Transient || (e.Detail == wire.DetailDiskFull && time.Since(first) < link.DiskRecheck)
	}
	for {
		refusal := refusalIn(err)
		transient := refusal != nil && isTransient(refusal)
		if !transient && !cn.Proof.awaitsToken(err) {
			return err
		}
		if !backoff.Sleep(ctx, retryPause) {
			return err
		}
		next := ask()

		// In two cases the earlier refusal says more than the new error, and stays. One is a timeout. The other is a
		// starting node, which closes its port for a moment after it has joined.
		timedOut := status.Code(next) == codes.DeadlineExceeded || (next != nil && ctx.Err() != nil)
		wasStarting := refusal != nil && refusal.Detail == wire.DetailStarting
		reopensPort := wasStarting && unconnected(next)
		if !timedOut && !reopensPort {
			err = next
		}
	}
}

// unconnected reports whether a connection has failed without an answer of a node.
func unconnected(err error) bool {
	p, ok := errors.AsType[*problem.Error](err)
	return ok && refusalIn(err) == nil &&
		slices.Contains([]explain.ID{explain.NotConnected, explain.NotTidewire, explain.Disconnected}, p.ID)
}

// reworded is an error that is printed in place of original. refusalIn still finds the fields of original.
type reworded struct {
	error
	original error
}

func (r *reworded) Unwrap() error { return r.error }

// Concerning attaches about to an error that the command has found itself, so that it is reported with the same
// fields as a node's permanent refusal.
func Concerning(err error, about wire.About) error {
	return &reworded{error: err, original: &client.Error{About: about}}
}

// refusalIn returns the *client.Error in err, or the refusal of the admin API converted to one. It returns nil if
// err has neither.
func refusalIn(err error) *client.Error {
	if r, ok := errors.AsType[*reworded](err); ok {
		err = r.original
	}
	if info := errorinfo.Decode(err); info.Reason != "" {
		return &client.Error{Code: info.Code, Transient: info.Transient(), About: info.About}
	}
	e, _ := errors.AsType[*client.Error](err)
	return e
}
