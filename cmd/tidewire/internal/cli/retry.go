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

// whileTransient calls ask again while a node refuses it for a cause that passes by itself, or while the next token
// is late. If ctx ends first, it returns the last refusal.
func (cn *Connection) whileTransient(ctx context.Context, ask func() error) error {
	err := ask()
	first := time.Now()
	mayPass := func(e *client.Error) bool {
		return e.Transient || e.Detail == wire.DetailDiskFull && time.Since(first) < link.DiskRecheck
	}
	for told := refusalIn(err); told != nil && mayPass(told) || cn.Proof.awaitsToken(err); told = refusalIn(err) {
		if !backoff.Sleep(ctx, retryPause) {
			return err
		}
		next := ask()
		late := status.Code(next) == codes.DeadlineExceeded || next != nil && ctx.Err() != nil
		starts := told != nil && told.Detail == wire.DetailStarting
		opens := starts && unconnected(next) // a node that has joined closes its port for a moment
		if !late && !opens {
			err = next
		}
	}
	return err
}

// unconnected reports whether a connection has failed without an answer of a node.
func unconnected(err error) bool {
	p, ok := errors.AsType[*problem.Error](err)
	return ok && refusalIn(err) == nil && slices.Contains([]explain.ID{explain.NotConnected, explain.NotTidewire, explain.Disconnected}, p.ID)
}

// reworded is an error that is printed in place of another one, and keeps its fields.
type reworded struct {
	error
	original error
}

func (r *reworded) Unwrap() error { return r.error }

// Concerning gives the fields of a lasting refusal to an error that a command has found by itself.
func Concerning(err error, about wire.About) error {
	return &reworded{err, &client.Error{About: about}}
}

// refusalIn returns the error of the client or of the admin API that err has; nil if there is none.
func refusalIn(err error) *client.Error {
	if r, ok := errors.AsType[*reworded](err); ok {
		err = r.original
	}
	if told := errorinfo.Decode(err); told.Reason != "" {
		return &client.Error{Code: told.Code, Transient: told.Transient(), About: told.About}
	}
	e, _ := errors.AsType[*client.Error](err)
	return e
}
