package copies

import (
	"context"
	"crypto/rand"
	"fmt"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/backup"
	"github.com/tidewire/tidewire/internal/backup/objects"
	"github.com/tidewire/tidewire/internal/text/explain"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// lacksSources reports whether an error comes from a node that knows no sources. Its cluster then has none.
func lacksSources(err error) bool { return status.Code(err) == codes.Unimplemented }

// holdSources makes the cluster remember the results of the jobs that finish while a backup saves the consumers and the
// sources. streams has the values of --stream. Unless it fails, the caller must call end, which is idempotent.
func holdSources(ctx context.Context, cn *cli.Connection, streams []string, note func(string)) (end func(), err error) {
	id := rand.Text()
	send := func(end bool) (broken bool, err error) {
		call := func(ctx context.Context, conn *grpc.ClientConn) error {
			got, err := adminv1.NewSourceServiceClient(conn).HoldSources(ctx,
				&adminv1.HoldSourcesRequest{HoldId: id, Streams: streams, End: end})
			broken = got.GetBroken()
			if lacksSources(err) {
				return nil
			}
			return err
		}
		err = cn.AdminCall(ctx, explain.StreamRequest, "there is no new backup", call)
		return broken, err
	}
	if _, err := send(false); err != nil {
		return nil, err
	}
	return sync.OnceFunc(func() {
		if broken, _ := send(true); broken { // after an error, the hold ends by itself
			note("a node has not remembered the results of all jobs that finished while the backup began: " +
				"after a restore, these jobs can store their results twice")
		}
	}), nil
}

// saveSources is the function for backup.Creation.Sources.
func (t *clusterAdmin) saveSources(
	ctx context.Context, request *adminv1.SaveSourcesRequest,
) (*adminv1.SaveSourcesResponse, error) {
	var got *adminv1.SaveSourcesResponse
	err := t.withRetry(ctx, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		got, err = adminv1.NewSourceServiceClient(conn).SaveSources(ctx, request)
		return err
	})
	switch {
	case lacksSources(err), status.Code(err) == codes.NotFound: // the backup leaves out a deleted stream
		return new(adminv1.SaveSourcesResponse), nil
	case err != nil && ctx.Err() == nil:
		err = cli.AdminProblem(explain.StreamRequest, "there is no new backup", err)
	}
	return got, err
}

// RestoreSources implements backup.SourceTarget.
func (t *restoreTarget) RestoreSources(
	ctx context.Context, request *adminv1.RestoreSourcesRequest,
) (*adminv1.RestoreSourcesResponse, error) {
	var got *adminv1.RestoreSourcesResponse
	err := t.withRetry(ctx, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		got, err = adminv1.NewSourceServiceClient(conn).RestoreSources(ctx, request)
		return err
	})
	switch {
	case lacksSources(err):
		return &adminv1.RestoreSourcesResponse{LeftOut: "a node of the cluster is too old"}, nil
	case err != nil && ctx.Err() == nil:
		err = cli.AdminProblem(explain.StreamRequest,
			fmt.Sprintf("the sources of partition %d were not restored", request.Partition), err)
	}
	return got, err
}

// restoreSources adds the sources to streams whose records are restored. The node checks the permissions for a
// source's consumer, so the streams that the consumers read have to exist.
func (t *restoreTarget) restoreSources(
	ctx context.Context, store objects.Store, streams []*backup.Restoration, note func(string, ...any),
) error {
	for _, r := range streams {
		leftOut := func(why string) {
			note("a rerun of an import or an unfinished job can store records twice in stream %s, "+
				"because sources are left out: %s", r.Name, why)
		}
		if err := r.RestoreSources(ctx, store, t, leftOut); err != nil {
			return t.incompleteError(r.Name, err, len(streams) > 1)
		}
	}
	return nil
}
