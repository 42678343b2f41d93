package streamops

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// NoStream returns the error for a stream that could not be found. If the stream is deleted, the error says how to
// bring it back. If err has another cause, NoStream reports that cause.
func NoStream(ctx context.Context, cn *cli.Connection, what, name string, err error) error {
	p := &problem.Error{ID: explain.StreamRequest, What: what, Err: err}
	if of, ok := errors.AsType[*problem.Error](err); ok {
		p = of
	}
	if !errors.Is(err, client.ErrUnknownStream) && p.ID != explain.Wire(uint16(wire.CodeUnknownStream)) {
		p.Err = cn.Blamed(p.Err)
		return p
	}
	p.ID = explain.Wire(uint16(wire.CodeUnknownStream))
	p.Err = errors.New("there is no stream of that name")
	p.Todo = "list the streams with `tidewire stream ls`"
	gone := Deleted(ctx, cn)
	if i := slices.IndexFunc(gone, func(st *adminv1.Stream) bool { return st.Name == name }); i >= 0 {
		st := gone[i] // the newest of that name
		p.Err = fmt.Errorf("the stream was deleted at %s; the node keeps its data (%s) until %s",
			st.DeleteTime.AsTime().UTC().Format(time.RFC3339),
			prose.Size(st.DeletedBytes), st.PurgeTime.AsTime().UTC().Format(time.RFC3339))
		p.Todo = fmt.Sprintf(
			"`tidewire stream undelete %s` brings it back, `tidewire stream purge %s` removes its data at once; "+
				"`tidewire stream ls --deleted` lists all deleted streams", name, name)
	}
	p.Err = cli.Concerning(p.Err, wire.About{Stream: name})
	return p
}

// Deleted returns the streams that are deleted but not purged, or none if the node does not answer.
func Deleted(ctx context.Context, cn *cli.Connection) (gone []*adminv1.Stream) {
	_ = cn.Admin(ctx, "cannot list the streams", func(ctx context.Context, s adminv1.StreamServiceClient) (err error) {
		gone, err = cli.DeletedStreams(ctx, s)
		return err
	})
	return gone
}
